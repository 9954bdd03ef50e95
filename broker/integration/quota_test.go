package integration

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const noisy = "spiffe://test.example/client/noisy"

func withQuota(rule string) string { return brokertest.Policy + "quotas:\n  - " + rule + "\n" }

func noisyMay(rate string) string { return withQuota("{identity: " + noisy + ", " + rate + "}") }

// clientAt connects a client that stays on one node. It takes a second without an answer for a failure.
func clientAt(t *testing.T, n *brokertest.Node, name string) *client.Client {
	t.Helper()
	cert := n.PKI.Client(name)
	c, err := client.Dial(t.Context(), client.Options{Servers: []string{n.Addr}, Dialer: n.Cluster.DialContext,
		ServerName: "localhost", CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: n.PKI.RootsPEM(),
		StayOnServer: true, BatchBytes: 1, DisableCompression: name != "noisy", RequestTimeout: time.Second})
	noError(t, err)
	t.Cleanup(func() { c.Close(t.Context()) })
	return c
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fillTopic publishes records of a size.
func fillTopic(t *testing.T, c *client.Client, name string, records, size int) {
	t.Helper()
	set := c.NewPublishSet()
	for range records {
		set.Add(t.Context(), name, client.Record{Body: make([]byte, size)})
	}
	noError(t, set.Wait(t.Context()))
}

// race repeats each step for ten seconds, all at once. The steps return their bytes. Together they must reach a rate,
// and each must get a share.
func race(t *testing.T, rate int, steps map[string]func() int) {
	t.Helper()
	var total atomic.Int64
	var running sync.WaitGroup
	began := time.Now()
	for name, step := range steps {
		running.Go(func() {
			sum := 0
			for n := step(); time.Since(began) <= 10*time.Second && sum < 20*rate && !t.Failed(); n = step() {
				sum += n
			}
			total.Add(int64(sum))
			if sum < rate {
				t.Errorf("%s got only %d bytes", name, sum)
			}
		})
	}

	running.Wait()
	share := float64(total.Load()) / float64(10*rate)
	t.Logf("%.3f of the quota", share)
	if share < 0.9 || share > 1.1 {
		t.Errorf("%d bytes in ten seconds, want %d", total.Load(), 10*rate)
	}
}

func trafficOf(t *testing.T, c *client.Client, identity string) admin.IdentityTraffic {
	t.Helper()
	list, silent, err := admin.New(c).Cluster().Traffic(t.Context())
	i := slices.IndexFunc(list, func(got admin.IdentityTraffic) bool { return got.Identity == identity })
	if err != nil || len(silent) > 0 || i < 0 {
		t.Fatalf("traffic: %+v, silent %v: %v", list, silent, err)
	}
	return list[i]
}

// One identity uses another protocol on each node, two of them with compression.
func TestPublishQuotaHoldsForTheCluster(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const rate, size = 100 << 10, 10 << 10
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true,
			Policy: noisyMay("publish: 100KiB/s")})
		time.Sleep(3 * time.Second) // until each node has a link to the others
		other, body := clientAt(t, s.Nodes["n1"], "other"), make([]byte, size)
		fillTopic(t, other, "t", 1, 1)
		native, web := clientAt(t, s.Nodes["n1"], "noisy"), webtest.Dial(t, s.Nodes["n2"], "noisy")
		kafka, throttled := kafkatest.Dial(t, s.Nodes["n3"], "noisy"), false
		encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
		produce := produceRequest("t", func(b []byte) []byte { return encoder.EncodeAll(b, nil) }, kmsg.Record{Value: body})
		race(t, rate, map[string]func() int{
			"native": func() int {
				fillTopic(t, native, "t", 1, size)
				return size
			},
			"https": func() int {
				web.Do("POST", "/v1/topics/t/records", string(body)).Want(200)
				return size
			},
			"kafka": func() int {
				a := kafkatest.Do[*kmsg.ProduceResponse](kafka, produce)
				throttled = throttled || a.ThrottleMillis > 0
				if a.Topics[0].Partitions[0].ErrorCode != 0 {
					t.Errorf("produce: %+v", a)
				}
				return size
			},
		})
		if !throttled {
			t.Error("Kafka's answers have no throttle time")
		}
		got := trafficOf(t, other, noisy)
		if p := got.Publish; p.BytesPerSecond < rate*9/10 || p.BytesPerSecond > rate*11/10 || p.Bytes < 10*rate ||
			!p.Throttled || p.Quota != rate || got.Connections != 3 || got.Read != (protocol.Flow{}) {
			t.Errorf("traffic: %+v", got)
		}
		began := time.Now()
		fillTopic(t, other, "t", 20, size)
		if time.Since(began) > 500*time.Millisecond {
			t.Errorf("another identity has waited for %v", time.Since(began))
		}

		// A debt follows the identity to a node on which it has no connection.
		s.Nodes["n1"].SetPolicy(t, withQuota(`{identity: "spiffe://test.example/client/*", publish: 100KiB/s}`))
		time.Sleep(time.Second) // until all nodes have it
		fillTopic(t, other, "t", 1, 5*rate)
		time.Sleep(time.Second)
		web = webtest.Dial(t, s.Nodes["n3"], "other")
		refused := web.Do("POST", "/v1/topics/t/records", "x").Want(429, "publish: 100.0 KiB/s")
		if p := refused.Problem(); refused.Header.Get("Retry-After") != "4" || !p.Retryable || p.Rule != "quotas[0]" ||
			p.Outcome != "rejected" {
			t.Errorf("Retry-After %q, %+v", refused.Header.Get("Retry-After"), p)
		}
		time.Sleep(4 * time.Second)
		web.Do("POST", "/v1/topics/t/records", "x").Want(200)
	})
}

func TestPublishQuotaSlowsAndDoesNotFail(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("publish: 1KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		c, began := clientAt(t, n, "noisy"), time.Now()
		fillTopic(t, c, "t", 3, 10<<10)
		if time.Since(began) < 19*time.Second { // far beyond the client's timeout
			t.Errorf("it took %v", time.Since(began))
		}
		if counted(t, n, "waxwing_limit_reached_total", "publish_quota") != 2 {
			t.Error("the waits are not counted")
		}
		time.Sleep(11 * time.Second)
		for name, send := range map[string]func(client.Record){
			"a request":        func(r client.Record) { c.Request(t.Context(), "t", r) },
			"a delayed record": func(r client.Record) { c.Schedule(t.Context(), "t", r, client.Delay(time.Hour)) },
		} {
			send(client.Record{Body: make([]byte, 5<<10)})
			began = time.Now()
			fillTopic(t, c, "t", 1, 1)
			if time.Since(began) < 4*time.Second {
				t.Errorf("%s does not count", name)
			}
		}

		fillTopic(t, c, "t", 1, 500<<10)
		waiting := c.PublishAsync(t.Context(), "t", client.Record{})
		time.Sleep(time.Second)
		n.SetPolicy(t, noisyMay("publish: 1GiB/s"))
		began = time.Now()
		if _, err := waiting.Wait(t.Context()); err != nil || time.Since(began) > time.Second {
			t.Errorf("%v after the quota was raised: %v", time.Since(began), err)
		}
	})
}

// A connection that ends while it waits gets its bytes back. That must not pay the debt of those ahead of it.
func TestAbandonedPublishPaysNoDebt(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("publish: 1KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		c, began := clientAt(t, n, "noisy"), time.Now()
		fillTopic(t, c, "t", 1, 20<<10)
		waiting := c.PublishAsync(t.Context(), "t", client.Record{})
		time.Sleep(time.Second)
		r := n.Dial(t, "noisy")
		r.Send(&protocol.Request{Topic: "t", Record: make([]byte, 40<<10)})
		time.Sleep(time.Second)
		behind := clientAt(t, n, "noisy").PublishAsync(t.Context(), "t", client.Record{})
		time.Sleep(time.Second)
		r.Close()
		if _, err := waiting.Wait(t.Context()); err != nil || time.Since(began) < 19*time.Second {
			t.Errorf("the publish ahead has waited for %v: %v", time.Since(began), err)
		}

		if _, err := behind.Wait(t.Context()); err != nil || time.Since(began) > 25*time.Second {
			t.Errorf("the publish behind has waited for %v: %v", time.Since(began), err)
		}
	})
}

// The size of a compressed Kafka batch is known only after its wait.
func TestCompressedBatchesTakeTurns(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("publish: 100KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		const producers, size = 5, 100 << 10
		fillTopic(t, clientAt(t, n, "noisy"), "t", 1, size)
		encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
		pack, began := func(b []byte) []byte { return encoder.EncodeAll(b, nil) }, time.Now()
		var running sync.WaitGroup

		for range producers {
			kafka, produce := kafkatest.Dial(t, n, "noisy"), produceRequest("t", pack, kmsg.Record{Value: make([]byte, size)})
			running.Go(func() {
				if a := kafkatest.Do[*kmsg.ProduceResponse](kafka, produce); a.Topics[0].Partitions[0].ErrorCode != 0 {
					t.Errorf("produce: %+v", a)
				}
			})
		}

		running.Wait()
		if time.Since(began).Round(time.Second) != producers*time.Second {
			t.Errorf("%d seconds of the quota have passed in %v", producers, time.Since(began))
		}
	})
}

func TestReadQuotaHoldsInAllProtocols(t *testing.T) {
	suite.Need(t, suite.Check)
	withAllPorts(t, brokertest.Options{Policy: noisyMay("read: 100KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		const rate, size = 100 << 10, 4 << 10
		other, c := clientAt(t, n, "other"), clientAt(t, n, "noisy")
		fillTopic(t, other, "t", 400, size)
		sub, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"t"}, From: client.Earliest()})
		noError(t, err)
		stream := webtest.Dial(t, n, "noisy").Open("GET", "/v1/topics/t/records?from=earliest&limit=400", "")
		lines := bufio.NewReader(stream.Body)
		kafka := kafkatest.Dial(t, n, "noisy")
		offset := int64(0)
		throttled := false
		race(t, rate, map[string]func() int{
			"native": func() int {
				_, err := sub.Next(t.Context())
				noError(t, err)
				return size
			},
			"https": func() int {
				_, err := lines.ReadString('\n')
				noError(t, err)
				return size
			},
			"kafka": func() int {
				a := kafkatest.Do[*kmsg.FetchResponse](kafka, &kmsg.FetchRequest{Version: 4, MinBytes: 1, MaxBytes: 1 << 20,
					MaxWaitMillis: 500, Topics: []kmsg.FetchRequestTopic{{Topic: "t",
						Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, PartitionMaxBytes: 1 << 20}}}}})
				records := len(a.Topics[0].Partitions[0].RecordBatches) / size
				offset, throttled = offset+int64(records), throttled || a.ThrottleMillis > 0
				return records * size
			},
		})
		if got := trafficOf(t, other, noisy).Read; !throttled || !got.Throttled || got.BytesPerSecond < rate*8/10 {
			t.Errorf("throttle time for Kafka: %v, traffic: %+v", throttled, got)
		}
		sub.Close()
		stream.Body.Close()

		fillTopic(t, other, "large", 2, 5*rate)
		webtest.Dial(t, n, "noisy").Do("GET", "/v1/topics/large/records?from=earliest&limit=1", "").Want(200)
		webtest.Dial(t, n, "noisy").Do("GET", "/v1/topics/large/records?from=earliest", "").Want(429, "read: 100.0 KiB/s")
	})
}

// The leases of a member wait for much longer than the ack wait.
func TestReadQuotaMakesNoDeadLetters(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("read: 4KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		other := clientAt(t, n, "other")
		fillTopic(t, other, "t", 20, 4<<10)
		_, err := other.Groups().Create(t.Context(), "g",
			client.GroupSpec{Topics: []string{"t"}, AckWait: 3 * time.Second, MaxDeliver: 1}, client.Earliest())
		noError(t, err)
		k, err := clientAt(t, n, "noisy").OpenConsumer(t.Context(), "g", client.ConsumeOptions{Window: 20})
		noError(t, err)
		defer k.Close()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		began := time.Now()
		for want := range int64(20) {
			d, err := k.Next(ctx)
			if err != nil || d.Offset != want {
				t.Fatalf("record %d: %v", want, err)
			}
			noError(t, d.AckSync(ctx))
		}

		if took := time.Since(began); took < 18*time.Second {
			t.Errorf("it took %v", took)
		}
		if g, err := other.Groups().Get(ctx, "g"); err != nil || g.Lag.Dead != 0 {
			t.Errorf("%+v: %v", g.Lag, err)
		}
	})
}

func TestReadQuotaHoldsForDeadRecords(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("read: 20KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		const records, size = 20, 10 << 10
		other := clientAt(t, n, "other")
		fillTopic(t, other, "t", records, size)
		_, err := other.Groups().Create(t.Context(), "g", client.GroupSpec{Topics: []string{"t"}}, client.Earliest())
		noError(t, err)
		k, err := other.OpenConsumer(t.Context(), "g", client.ConsumeOptions{})
		noError(t, err)
		defer k.Close()

		for range records {
			d, err := k.Next(t.Context())
			noError(t, err)
			noError(t, d.Term(t.Context(), "no"))
		}

		began := time.Now()
		for _, err := range clientAt(t, n, "noisy").Groups().PeekDeadRecords(t.Context(), "g") {
			noError(t, err)
		}

		took, read := time.Since(began), trafficOf(t, other, noisy).Read.Bytes
		if took < 9*time.Second || read < records*size {
			t.Errorf("it took %v, and %d bytes were counted", took, read)
		}
	})
}

func TestStorageQuotaRefusesItsTopicsOnly(t *testing.T) {
	document := withQuota(`{topics: ["team.>", team], storage: 100KiB}`)
	withAllPorts(t, brokertest.Options{Policy: document}, func(t *testing.T, n *brokertest.Node) {
		c, line := clientAt(t, n, "other"), strings.Count(document, "\n")
		fillTopic(t, c, "team-b", 20, 10<<10)
		fillTopic(t, c, "team", 1, 10<<10)
		for range 9 {
			fillTopic(t, c, "team.a", 1, 10<<10)
		}
		time.Sleep(time.Millisecond)
		rule := fmt.Sprintf("quotas[0] in line %d", line)
		for _, name := range []string{"team", "team.a", "team.new"} {
			_, err := c.Publish(t.Context(), name, client.Record{})
			if !errors.Is(err, client.ErrLimit) || !strings.Contains(err.Error(), rule) {
				t.Errorf("publish to %s: %v", name, err)
			}
		}
		p := webtest.Dial(t, n, "other").Do("POST", "/v1/topics/team.a/records", "x").Want(429, rule).Problem()
		if p.Rule != "quotas[0]" || p.Line != line || p.Retryable {
			t.Errorf("HTTPS: %+v", p)
		}
		a := kafkatest.Do[*kmsg.ProduceResponse](kafkatest.Dial(t, n, "other"), kafkaProduce("team.a"))
		if got := a.Topics[0].Partitions[0]; got.ErrorCode != 44 || !strings.Contains(*got.ErrorMessage, rule) {
			t.Errorf("Kafka: %+v", got)
		}
		fillTopic(t, c, "team-b", 1, 1)
		d, err := admin.New(c).Policy().Explain(t.Context(), "", "publish", "team.a")
		if err != nil || len(d.Quotas) != 1 || d.Quotas[0].Used < 100<<10 || d.Quotas[0].Used > 105<<10 {
			t.Errorf("explain: %+v, %v", d, err)
		}

		// Retention makes room, although the segment stays.
		_, err = c.Topics().Alter(t.Context(), "team.a", client.TopicSpec{MaxRecords: 2})
		noError(t, err)
		time.Sleep(15 * time.Second)
		fillTopic(t, c, "team.a", 1, 1)
	})
}

func TestTopicsShowBytesAndRates(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "other")
		time.Sleep(time.Second / 2) // between the samples
		for range 12 {
			fillTopic(t, c, "t", 2, 10_000)
			time.Sleep(time.Second)
		}

		var got protocol.TopicInfo
		webtest.Dial(t, n, "other").Do("GET", "/v1/topics/t", "").Want(200).Decode(&got)
		if got.Bytes/10_000 != 24 || got.BytesPerSecond/1000 != 20 || got.RecordsPerSecond != 2 {
			t.Errorf("busy: %+v", got)
		}

		time.Sleep(10 * time.Second)
		if idle, err := c.Topics().Get(t.Context(), "t"); err != nil || idle.Bytes != got.Bytes || idle.BytesPerSecond != 0 {
			t.Errorf("idle: %+v, %v", idle, err)
		}
	})
}

// Each identity has published on two nodes and has left.
func TestTrafficIsAddedUpOverPages(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true})
		time.Sleep(3 * time.Second)
		const identities = protocol.ClientsMax + 5
		for i := range identities {
			for _, id := range []string{s.IDs[i%3], s.IDs[(i+1)%3]} {
				r := s.Nodes[id].Dial(t, fmt.Sprintf("c%03d", i))
				r.Request(&protocol.Request{Topic: "t", Record: make([]byte, i+1)}) // it counts, although it fails
				r.Close()
			}
		}

		synctest.Wait()
		var listed []protocol.IdentityTraffic
		for web, query := webtest.Dial(t, s.Nodes["n2"], "watch"), ""; query != "?page="; {
			var page struct {
				Traffic []protocol.IdentityTraffic
				Next    string
			}
			web.Do("GET", "/v1/clients"+query, "").Want(200).Decode(&page)
			listed, query = append(listed, page.Traffic...), "?page="+page.Next
		}

		c := clientAt(t, s.Nodes["n1"], "watch")
		native, _, err := admin.New(c).Cluster().Traffic(t.Context())
		if err != nil || len(native) != identities+1 || len(listed) != identities+1 {
			t.Fatalf("%d identities, over HTTPS %d: %v", len(native), len(listed), err)
		}

		for i := range identities {
			if got := native[i]; got.Publish.Bytes != uint64(2*(i+1)) || got.Connections != 0 || got != listed[i] {
				t.Fatalf("identity %d: %+v, over HTTPS %+v", i, got, listed[i])
			}
		}

		s.Kill("n3")
		_, silent, err := admin.New(c).Cluster().Traffic(t.Context())
		if err != nil || !slices.Equal(silent, []string{"n3"}) {
			t.Errorf("silent %v: %v", silent, err)
		}
	})
}

// Two groups share a dead-letter topic, and one parks its dead records.
func TestGroupListHasLagMembersAndDeadRecords(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "other")
		fillTopic(t, c, "t", 5, 1)
		for i, deadLetter := range []string{"dead", "dead", ""} {
			name := fmt.Sprint("g", i)
			_, err := c.Groups().Create(t.Context(), name,
				client.GroupSpec{Topics: []string{"t"}, DeadLetter: deadLetter}, client.Earliest())
			noError(t, err)
			k, err := c.OpenConsumer(t.Context(), name, client.ConsumeOptions{})
			noError(t, err)
			defer k.Close()

			for range i + 1 {
				d, err := k.Next(t.Context())
				noError(t, err)
				noError(t, d.Term(t.Context(), "no"))
			}
		}

		time.Sleep(7 * time.Second)
		expect := func(want string) {
			t.Helper()
			var page struct{ Items []protocol.GroupInfo }
			webtest.Dial(t, n, "other").Do("GET", "/v1/groups?lag", "").Want(200).Decode(&page)
			var got []string
			for _, g := range page.Items {
				got = append(got, fmt.Sprintf("%d %.0fs %d %d", g.Lag.Records, g.Lag.Seconds, g.Members.Count, g.Lag.Dead))
			}

			if strings.Join(got, ", ") != want {
				t.Errorf("lag, age, members and dead records: %q, want %s", got, want)
			}
		}

		expect("4 7s 1 1, 3 7s 1 2, 2 7s 1 3")
		for dead, err := range c.Groups().DeadRecords(t.Context(), "g1") {
			noError(t, err)
			_, err = c.Groups().Purge(t.Context(), "g1", dead)
			noError(t, err)
		}
		expect("4 7s 1 1, 3 7s 1 0, 2 7s 1 3")
	})
}
