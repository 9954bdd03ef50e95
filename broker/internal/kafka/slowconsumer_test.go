package kafka_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// sharedIdentity is the identity of all consumers in these tests, as of scene.kafka.
const sharedIdentity = "kafka"

// withMemory describes a node with a memory limit. One identity may leave 1/32 of that memory unread.
func withMemory(memoryBytes int) brokertest.Options {
	o := brokertest.Options{Limits: session.DefaultLimits()}
	o.Limits.MemoryBytes = memoryBytes
	return o
}

// fill appends at least totalBytes of records to a topic. They are stored compressed.
func (s *scene) fill(name string, recordBytes, totalBytes int) {
	count := max(1, (1<<20)/recordBytes)
	for filled := 0; filled < totalBytes; filled += count * recordBytes {
		if p := produce(s.kafka, name, zstdBatch(values(count, recordBytes)...)); p.ErrorCode != 0 {
			s.t.Fatalf("produce to %s: code %d", name, p.ErrorCode)
		}
	}
}

// readers have a function for each protocol that asks for the records of a topic, on a new connection. The client reads
// nothing until the returned function is called, which waits for the first record.
var readers = map[string]func(s *scene, name string) (receive func()){
	"kafka": func(s *scene, name string) func() {
		k := kafkatest.Dial(s.t, s.Nodes["n1"], sharedIdentity)
		q := fetchRequest(0, 10e6, name)
		q.MinBytes = 1
		q.MaxWaitMillis = 10_000
		must(s.t, k.Send(q))
		return func() {
			a, err := k.Receive(q)
			must(s.t, err)
			if len(partsOf(s.t, a)[0].records) == 0 {
				s.t.Errorf("a fetch from %s has no records", name)
			}
		}
	},
	"native": subscriber(protocol.KindDeliver), // Without features, the broker decompresses the batches.
	"plain":  subscriber(protocol.KindRecords, protocol.FeaturePlain),
	"https": func(s *scene, name string) func() {
		h := webtest.DialHTTP1(s.t, s.Nodes["n1"], sharedIdentity)
		conn, err := h.Transport.DialContext(s.t.Context(), "tcp", s.Nodes["n1"].HTTPSAddr())
		must(s.t, err)
		s.t.Cleanup(func() { conn.Close() })
		secured := tls.Client(conn, h.Transport.TLSClientConfig)
		_, err = fmt.Fprintf(secured, "GET /v1/topics/%s/records?from=earliest&limit=10000 HTTP/1.1\r\nHost: %s\r\n\r\n",
			name, s.Nodes["n1"].HTTPSAddr())
		must(s.t, err)
		return func() {
			response, err := http.ReadResponse(bufio.NewReader(secured), nil)
			must(s.t, err)
			line, err := bufio.NewReader(response.Body).ReadString('\n')
			if !strings.Contains(line, `"offset":0`) {
				s.t.Errorf("a read of %s got %.100q, %v, want a record", name, line, err)
			}
		}
	},
}

func subscriber(want protocol.Kind, features ...string) func(*scene, string) func() {
	return func(s *scene, name string) func() {
		r := s.Nodes["n1"].Connect(s.t, s.PKI.Client(sharedIdentity))
		r.Hello(features...)
		r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{name}, Start: protocol.StartEarliest,
			CreditBytes: 1 << 40, CreditRecords: 1 << 40})
		return func() {
			if m := r.Receive(); m.Kind() != want {
				s.t.Errorf("a subscription to %s got %v, want %v", name, m.Kind(), want)
			}
		}
	}
}

// stall opens connections that ask for the records of a topic and read none.
func (s *scene) stall(protocolName, name string, connections int) (receive []func()) {
	for range connections {
		receive = append(receive, readers[protocolName](s, name))
	}
	synctest.Wait()
	return receive
}

// wantDelivery checks that a new consumer gets a record at once, in each protocol.
func (s *scene) wantDelivery(name string) {
	s.t.Helper()
	for protocolName, read := range readers {
		began := time.Now()
		read(s, name)()
		if waited := time.Since(began); waited > time.Second {
			s.t.Fatalf("%s: a consumer of %s waited for %v", protocolName, name, waited)
		}
	}
}

// metric returns the value of the series that has a label with this value.
func (s *scene) metric(name, labelValue string) float64 {
	s.t.Helper()
	_, _, registry := s.Nodes["n1"].Parts()
	families, err := registry.Gather()
	must(s.t, err)
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == name && m.Label[0].GetValue() == labelValue {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}

	s.t.Fatalf("no metric %s for %s", name, labelValue)
	return 0
}

func TestSlowConsumerDelaysOnlyItself(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, c := range []struct {
		protocol                 string
		connections, recordBytes int
		otherRecordBytes         int
	}{
		{"kafka", 16, 1000, 4_000_000},
		{"kafka", 200, 1000, 1000},
		{"kafka", 64, 900_000, 100_000},
		{"kafka", 16, 4 << 20, 100_000},
		{"native", 64, 1000, 1000},
		{"native", 16, 4 << 20, 100_000},
		{"plain", 200, 1000, 1000},
		{"https", 100, 1000, 1000},
		{"https", 16, 4 << 20, 100_000},
	} {
		t.Run(fmt.Sprintf("%s/%dx%d", c.protocol, c.connections, c.recordBytes), func(t *testing.T) {
			withScene(t, withMemory(1<<30), func(t *testing.T, s *scene) {
				s.fill("backlog", c.recordBytes, 8<<20)
				s.fill("other", c.otherRecordBytes, 1)
				s.stall(c.protocol, "backlog", c.connections)

				if used := s.metric("waxwing_memory_used_ratio", "unsent"); used == 0 || used > 0.5 {
					t.Errorf("the slow consumer uses %.2f of the memory for responses, want up to 0.5", used)
				}
				s.wantDelivery("other")
			})
		})
	}
}

// Records that exceed a connection's share cannot all be in memory. The consumers that wait show in the metrics, and
// get their records once the others have read theirs.
func TestLargeRecordsWaitForTheBudget(t *testing.T) {
	suite.Need(t, suite.Full)
	for protocolName := range readers {
		t.Run(protocolName, func(t *testing.T) {
			withScene(t, withMemory(256<<20), func(t *testing.T, s *scene) {
				s.fill("large", 1_000_000, 1)
				stalled := s.stall(protocolName, "large", 12)
				waiters := s.metric("waxwing_budget_waiters", "unsent")
				if waiters == 0 || s.metric("waxwing_budget_waits_total", "unsent") < waiters {
					t.Errorf("%v consumers wait, or their waits are not counted", waiters)
				}

				var reading sync.WaitGroup
				for _, receive := range stalled {
					reading.Go(receive)
				}
				reading.Wait()
				synctest.Wait()

				for _, budget := range []string{"unsent", "unsent_share"} {
					if waiters := s.metric("waxwing_budget_waiters", budget); waiters != 0 {
						t.Errorf("%v consumers still wait for %s", waiters, budget)
					}
				}
			})
		})
	}
}

// withFullBudget has a record in the topic large that must wait, and one in the topic small that need not.
func withFullBudget(t *testing.T, test func(t *testing.T, s *scene, free func())) {
	withScene(t, withMemory(256<<20), func(t *testing.T, s *scene) {
		s.fill("large", 1_000_000, 1)
		s.fill("small", 1000, 1)
		stalled := s.stall("kafka", "large", 12)
		test(t, s, func() {
			var reading sync.WaitGroup
			for _, receive := range stalled {
				reading.Go(receive)
			}
			reading.Wait()
		})
	})
}

func TestWaitingRecordHoldsUpNoOtherPartition(t *testing.T) {
	suite.Need(t, suite.Check)
	withFullBudget(t, func(t *testing.T, s *scene, free func()) {
		q := fetchRequest(0, 10_000, "large", "small")
		q.MinBytes = 1
		q.MaxWaitMillis = 1000
		k := kafkatest.Dial(t, s.Nodes["n1"], sharedIdentity)
		for range 2 {
			parts := partsOf(t, kafkatest.Do[*kmsg.FetchResponse](k, q))
			if len(parts[0].records) > 0 || len(parts[1].records) == 0 {
				t.Errorf("a fetch has %d large and %d small records", len(parts[0].records), len(parts[1].records))
			}
		}

		sub, err := s.Native(sharedIdentity).Subscribe(t.Context(),
			client.SubscribeOptions{Topics: []string{"large", "small"}, From: client.Earliest()})
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		for seen := map[string]bool{}; len(seen) < 2; {
			m, err := sub.Next(ctx)
			must(t, err)
			if len(seen) == 0 {
				free()
			}
			seen[m.Topic] = true
		}
	})
}

func TestJobThatWaitsForTheBudgetUsesNoAttempt(t *testing.T) {
	suite.Need(t, suite.Check)
	withFullBudget(t, func(t *testing.T, s *scene, free func()) {
		_, err := s.native.Groups().Create(t.Context(), "g",
			client.GroupSpec{Topics: []string{"large"}, AckWait: time.Second, MaxDeliver: 2}, client.Earliest())
		must(t, err)

		h := webtest.Dial(t, s.Nodes["n1"], sharedIdentity)
		var taken struct{ Records []struct{ Offset int } }
		h.Do("POST", "/v1/groups/g/take?wait=8s", "").Want(200).Decode(&taken)
		want(t, len(taken.Records), 0)

		free()
		h.Do("POST", "/v1/groups/g/take?wait=15s", "").Want(200).Decode(&taken)
		want(t, len(taken.Records), 1)
	})
}

// A batch that unpacks to more than a share is delivered in pieces, and no record is lost or repeated.
func TestLargeBatchIsDeliveredInPieces(t *testing.T) {
	suite.Need(t, suite.Full)
	o := brokertest.Options{Limits: session.DefaultLimits()}
	o.Limits.InFlightBytes = 8 << 20
	withScene(t, o, func(t *testing.T, s *scene) {
		const count, shareBytes = 700, 3 << 20
		large := protocol.PublishBatch{Topic: "t", Count: count}
		for range count {
			large.Records = batch.AppendRecord(large.Records, &batch.Record{Body: bytes.Repeat([]byte("x"), 10_000)})
		}
		r := s.Nodes["n1"].Dial(t, "publisher")
		r.Request(&protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{large}})

		// The connection fails if a frame has more than 4 MiB.
		wantRuns := func(runsOf func(protocol.Message) []protocol.Run) {
			t.Helper()
			for next := int64(0); next < count; {
				for _, run := range runsOf(r.Receive()) {
					if run.Offset != next || len(run.Records) > shareBytes {
						t.Fatalf("got %d bytes at offset %d, want up to %d at %d", len(run.Records), run.Offset, shareBytes, next)
					}
					next += int64(run.Count)
				}
			}
		}

		r = s.Nodes["n1"].Connect(t, s.PKI.Client(sharedIdentity))
		r.Hello(protocol.FeaturePlain)
		r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"t"}, Start: protocol.StartEarliest,
			CreditBytes: 1 << 40, CreditRecords: 1 << 40})
		wantRuns(func(m protocol.Message) []protocol.Run { return m.(*protocol.Records).Runs })

		_, err := s.native.Groups().Create(t.Context(), "g", client.GroupSpec{Topics: []string{"t"}}, client.Earliest())
		must(t, err)
		r.Request(&protocol.Consume{Sub: 2, Group: "g", Window: count, Member: [16]byte{1}})
		wantRuns(func(m protocol.Message) []protocol.Run { return m.(*protocol.Leased).Runs })

		h := webtest.DialHTTP1(t, s.Nodes["n1"], sharedIdentity)
		lines := strings.Split(strings.TrimSpace(h.Do("GET", "/v1/topics/t/records", "").Body), "\n")
		for offset, line := range lines {
			if len(lines) != count || !strings.Contains(line, fmt.Sprintf(`"offset":%d,`, offset)) {
				t.Fatalf("line %d of %d is %.100s", offset, len(lines), line)
			}
		}
	})
}

func TestCompressedFetchFitsItsShareUnpacked(t *testing.T) {
	suite.Need(t, suite.Check)
	withScene(t, withMemory(256<<20), func(t *testing.T, s *scene) {
		_, err := s.native.Topics().Create(t.Context(), "t", client.TopicSpec{KafkaCompression: "lz4"})
		must(t, err)
		s.fill("t", 1000, 5<<20)

		const shareBytes = 3 << 20
		if size := 1000 * len(fetch(t, s.kafka, "t", 0).records); size < shareBytes/2 || size > shareBytes {
			t.Errorf("the response unpacks to %d bytes, want nearly %d", size, shareBytes)
		}
	})
}

// Each stream of an HTTP/2 connection has its own share, because a client can stop reading one and go on with another.
func TestSlowStreamsLeaveRoomInTheirConnection(t *testing.T) {
	suite.Need(t, suite.Full)
	withScene(t, withMemory(256<<20), func(t *testing.T, s *scene) {
		s.fill("backlog", 1000, 4<<20)
		s.fill("other", 1000, 1)
		h := webtest.Dial(t, s.Nodes["n1"], sharedIdentity)
		h.Transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		for range 16 {
			h.Open("GET", "/v1/topics/backlog/records?from=earliest&limit=10000", "")
			synctest.Wait()
		}

		began := time.Now()
		h.Do("GET", "/v1/topics/other/records?from=earliest&limit=1", "").Want(http.StatusOK, `"offset":0`)
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("another stream waited for %v", waited)
		}
	})
}

// The bodies that one HTTP/2 connection sends at once leave room for the requests of other connections.
func TestSlowUploadsLeaveRoomForOtherConnections(t *testing.T) {
	suite.Need(t, suite.Full)
	withScene(t, withMemory(256<<20), func(t *testing.T, s *scene) {
		h := webtest.Dial(t, s.Nodes["n1"], sharedIdentity)
		s.fill("t", 1000, 1)
		for range 8 {
			body, unwritten := io.Pipe()
			defer unwritten.Close()
			r, err := http.NewRequestWithContext(t.Context(), "POST", h.URL+"/v1/topics/t/records", body)
			must(t, err)
			r.ContentLength = 500_000
			go func() { _, _ = h.Transport.RoundTrip(r) }() // It ends with the test.
			synctest.Wait()
		}

		began := time.Now()
		produce(s.kafka, "t", plain(values(1, 500_000)...))
		if waited := time.Since(began); waited > time.Second {
			t.Fatalf("another connection waited for %v", waited)
		}
		if s.metric("waxwing_budget_waiters", "receiving_share") == 0 {
			t.Error("no upload waits for the share of its connection")
		}
	})
}
