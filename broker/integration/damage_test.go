package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	kafka "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// The topic t of withDamage has so many records, of which one is damaged.
const storedRecords, damagedOffset = 9, 5

// withDamage starts a node in a bubble, and overwrites 8 bytes of one record in a sealed value log.
func withDamage(t *testing.T, test func(*testing.T, *brokertest.Node)) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true})
		r, body := n.Dial(t, "publisher"), func(i int) string { return strings.Repeat(fmt.Sprint("body", i), 300) }
		for i := range storedRecords {
			r.Publish("t", uint64(i), body(i))
			time.Sleep(time.Second)
		}

		r.Close()
		if err := errors.Join(n.Replica.Rotate(t.Context()), n.Log.WaitSealed(t.Context(), 1)); err != nil {
			t.Fatal(err)
		}

		name := filepath.Join(n.Log.Status()[0].Dir, "000001.vlog")
		n.Cluster.Stop(n.ID) // nothing stays in memory
		b, err := os.ReadFile(name)
		at := bytes.Index(b, []byte(body(damagedOffset)))
		if err != nil || at < 0 {
			t.Fatalf("the record is not in %s: %v", name, err)
		}

		copy(b[at:], "DAMAGED!")
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}

		n.Cluster.Start(n.ID)
		test(t, n.Cluster.Nodes[n.ID])
	})
}

func wantOffsets(t *testing.T, what string, got []int64, want ...int64) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got the offsets %v, want %v", what, got, want)
	}
}

func createGroup(t *testing.T, n *brokertest.Node, name string, spec client.GroupSpec) {
	t.Helper()
	if _, err := n.Cluster.Native("admin").Groups().Create(t.Context(), name, spec, client.Earliest()); err != nil {
		t.Fatal(err)
	}
}

// TestOnlyDamagedRecordsAreRefused reads before, at and after a damaged record in every way.
func TestOnlyDamagedRecordsAreRefused(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, test := range map[string]func(*testing.T, *brokertest.Node){"subscription": subscribeToDamage,
		"group": consumeDamage, "restart": restartAtDamage, "drain": drainDamage, "take": takeDamage,
		"https": getDamage, "kafka": fetchDamage,
		"dead letters": listDamage} {
		t.Run(name, func(t *testing.T) { withDamage(t, test) })
	}
}

func subscribeToDamage(t *testing.T, n *brokertest.Node) {
	for from, want := range map[int64][]int64{0: {0, 1, 2, 3, 4}, 5: nil, 6: {6, 7, 8}} {
		var got []int64
		err := n.Cluster.Native("reader").SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{"t"},
			From: client.AtOffset(from), StopAtEnd: true}, func(m *client.Message) error {
			got = append(got, m.Offset)
			return nil
		})

		wantOffsets(t, fmt.Sprint("from ", from), got, want...)
		if errors.Is(err, client.ErrCorrupt) != (from < 6) {
			t.Errorf("from %d: %v", from, err)
		}
	}
}

func consumeDamage(t *testing.T, n *brokertest.Node) {
	for order, want := range map[protocol.Order][]int64{protocol.OrderNone: {0, 1, 2, 3, 4, 6, 7, 8},
		protocol.OrderKey: {0, 1, 2, 3, 4}} {
		name := "order-" + string(order)
		createGroup(t, n, name, client.GroupSpec{Topics: []string{"t"}, Order: order})
		k, err := n.Cluster.Native("member").OpenConsumer(t.Context(), name, client.ConsumeOptions{})
		var got []int64
		for err == nil {
			var list []*client.Delivery
			if list, err = k.Fetch(t.Context(), 1, protocol.DefaultAckWait); err == nil && len(list) == 0 {
				err = errors.New("neither a record nor an error")
			}
			for _, d := range list {
				got = append(got, d.Offset)
				d.Ack()
			}
		}

		wantOffsets(t, name, got, want...)
		if !errors.Is(err, client.ErrCorrupt) {
			t.Errorf("%s: %v, want corrupt", name, err)
		}
	}
}

func takeDamage(t *testing.T, n *brokertest.Node) {
	createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t"}})
	h := webtest.Dial(t, n, "member")
	var taken struct{ Records []struct{ Offset int64 } }
	h.Do("POST", "/v1/groups/g/take?max=100&wait=10s", "").Want(http.StatusOK).Decode(&taken)
	var got []int64
	for _, r := range taken.Records {
		got = append(got, r.Offset)
	}
	wantOffsets(t, "take", got, 0, 1, 2, 3, 4, 6, 7, 8)
	h.Do("POST", "/v1/groups/g/take", "").Want(http.StatusInternalServerError, `"corrupt"`)
	h.Do("POST", "/v1/groups/g/take?wait=10s", "").Want(http.StatusInternalServerError, `"corrupt"`)

	// The damaged record is due again when the next request comes.
	n.Dial(t, "publisher").Publish("t", storedRecords, "new")
	time.Sleep(5 * time.Second)
	h.Do("POST", "/v1/groups/g/take", "").Want(http.StatusOK, `"offset":9`)

	time.Sleep(5 * time.Second)
	h.Do("POST", "/v1/groups/g/take", "").Want(http.StatusInternalServerError, `"corrupt"`)
}

// A periodic job fetches until nothing comes for a moment. It must not believe that it has done everything.
func drainDamage(t *testing.T, n *brokertest.Node) {
	createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t"}})
	drain := func() (got []int64) {
		k, err := n.Cluster.Native("member").OpenConsumer(t.Context(), "g", client.ConsumeOptions{})
		wantError(t, err, nil)
		defer k.Close()

		for {
			list, err := k.Fetch(t.Context(), 10, 200*time.Millisecond)
			if len(list) == 0 {
				wantError(t, err, client.ErrCorrupt)
				return got
			}

			for _, d := range list {
				got = append(got, d.Offset)
				d.Ack()
			}
		}
	}

	wantOffsets(t, "the first run", drain(), 0, 1, 2, 3, 4, 6, 7, 8)
	time.Sleep(10 * time.Second)
	wantOffsets(t, "the second run", drain())
	wantOffsets(t, "a run right after that", drain())
}

// A worker ends with the error, and is restarted when the damaged record is due again.
func restartAtDamage(t *testing.T, n *brokertest.Node) {
	createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t"}})
	work := func() (got []int64) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		err := n.Cluster.Native("member").Consume(ctx, "g", client.ConsumeOptions{},
			func(_ context.Context, job *client.Delivery) error {
				time.Sleep(2 * time.Second)
				got = append(got, job.Offset)
				return nil
			})
		wantError(t, err, client.ErrCorrupt)
		return got
	}

	wantOffsets(t, "the first run", work(), 0, 1, 2, 3, 4, 6, 7, 8)

	publisher := n.Dial(t, "publisher")
	publisher.Publish("t", storedRecords, "new")
	publisher.Publish("t", storedRecords+1, "new")
	time.Sleep(5 * time.Second)
	wantOffsets(t, "the second run", work(), 9, 10)
}

func getDamage(t *testing.T, n *brokertest.Node) {
	h := webtest.Dial(t, n, "reader")
	text, err := io.ReadAll(h.Open("GET", "/v1/topics/t/records", "").Body)
	if got := bytes.Count(text, []byte(`"offset"`)); got != 5 || !bytes.Contains(text, []byte(`"corrupt"`)) || err == nil {
		t.Errorf("got %d records and %v, want 5 and an aborted response with corrupt: %.200s", got, err, text)
	}
	h.Do("GET", "/v1/topics/t/records?from=5", "").Want(http.StatusInternalServerError, `"corrupt"`)
	h.Do("GET", "/v1/topics/t/records?from=6", "").Want(http.StatusOK, "body6", "body8")
}

func fetchDamage(t *testing.T, n *brokertest.Node) {
	k, times := kafkatest.Dial(t, n, "reader"), map[int64]int64{}
	for from, want := range map[int64][]int64{0: {0, 1, 2, 3, 4}, 5: nil, 6: {6, 7, 8}} {
		p := kafkatest.Do[*kmsg.FetchResponse](k, &kmsg.FetchRequest{Version: 12, MaxBytes: 1 << 20,
			Topics: []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{
				{FetchOffset: from, PartitionMaxBytes: 1 << 20}}}}}).Topics[0].Partitions[0]
		records, _ := recordbatchtest.Decode(t, p.RecordBatches)
		var got []int64
		for _, r := range records {
			got, times[r.Offset] = append(got, r.Offset), r.TimeMs
		}

		wantOffsets(t, fmt.Sprint("from ", from), got, want...)
		if (p.ErrorCode == kafka.KafkaStorageError) != (from == 5) {
			t.Errorf("from %d: error code %d", from, p.ErrorCode)
		}
	}

	for ms, want := range map[int64]int64{times[4]: 4, times[4] + 1: -1, times[7]: 7} {
		p := kafkatest.Do[*kmsg.ListOffsetsResponse](k, &kmsg.ListOffsetsRequest{Version: 7,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{
				{Timestamp: ms}}}}}).Topics[0].Partitions[0]
		if p.Offset != want || (p.ErrorCode == kafka.KafkaStorageError) != (want < 0) {
			t.Errorf("by time: got offset %d and error code %d, want offset %d", p.Offset, p.ErrorCode, want)
		}
	}
}

func listDamage(t *testing.T, n *brokertest.Node) {
	createGroup(t, n, "g", client.GroupSpec{Topics: []string{"orders.>"}, DeadLetter: "t"})
	if m := n.Dial(t, "admin").Request(&protocol.DeadList{Group: "g"}); brokertest.Code(m) != protocol.CodeCorrupt {
		t.Errorf("got %#v, want corrupt", m)
	}
}

// TestFailedRequestsLeaveNothing repeats each request that can fail after it has begun to open a stream.
func TestFailedRequestsLeaveNothing(t *testing.T) {
	suite.Need(t, suite.Check)
	withDamage(t, func(t *testing.T, n *brokertest.Node) {
		createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t"}})
		const used, free, times = 1, 2, 1000
		r, all := n.Dial(t, "client"), []string{"t"}
		r.Request(&protocol.Subscribe{Sub: used, Patterns: all})
		for name, m := range map[string]protocol.Message{
			"subscribe beyond the end": &protocol.Subscribe{Sub: free, Patterns: all, Start: protocol.StartOffset, Value: 999},
			"subscribe, number in use": &protocol.Subscribe{Sub: used, Patterns: all},
			"subscription that ends with an error": &protocol.Subscribe{Sub: free, Patterns: all, CreditBytes: 1,
				CreditRecords: 1, Start: protocol.StartOffset, Value: damagedOffset},
			"consume, number in use": &protocol.Consume{Sub: used, Group: "g", Window: 1},
			"consume, no group":      &protocol.Consume{Sub: free, Group: "none", Window: 1},
			"take, number in use":    &protocol.Take{Sub: used, Group: "g", Max: 1},
			"take, no group":         &protocol.Take{Sub: free, Group: "none", Max: 1},
			"respond, number in use": &protocol.Respond{Sub: used, Pattern: "t", Window: 1},
			"request, no responder":  &protocol.Request{Topic: "t"},
		} {
			objects := func() int64 {
				for range times {
					for r.Send(m); brokertest.Code(r.Receive()) == 0; {
					}
					synctest.Wait()
				}
				return liveObjects()
			}
			if before, after := objects(), objects(); after-before > times/2 {
				t.Errorf("%s: %d requests left %d objects on the heap", name, times, after-before)
			}
		}
	})
}

func liveObjects() int64 {
	runtime.GC()
	runtime.GC() // pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapObjects)
}
