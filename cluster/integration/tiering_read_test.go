package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// Kafka's error codes and special times.
const offsetNotAvailable, earliest, largest = 78, -2, -3

func TestEveryReaderGetsOldRecordsLikeNewOnes(t *testing.T) {
	withSite(t, brokertest.Options{Nodes: 3}, 0, func(s *tierSite) {
		const each, tiered, all, size = 300, 900, 1000, 2000
		ctx := s.t.Context()
		s.create("events", client.TopicSpec{})
		var times []time.Time // just before each part
		for from := 0; from < tiered; from += each / 2 {
			times = append(times, s.now())
			s.publish("events", from, from+each/2, size)
			if from%each > 0 {
				s.awaitTiered("events")
			}
		}
		_, err := s.native.Topics().Alter(ctx, "events", client.TopicSpec{LocalAge: time.Hour})
		s.must(err)
		times = append(times, s.now())
		s.publish("events", tiered, all, size)
		if info, err := s.native.Topics().Get(ctx, "events"); err != nil || info.Records != all ||
			info.TieredBytes < 8*info.Bytes || info.Bytes == 0 {
			s.t.Fatalf("want nine tenths of all records in the bucket: %+v, %v", info, err)
		}

		s.must(read(ctx, s.native, "events", client.Earliest(), 0, all))
		s.must(read(ctx, s.native, "events", client.AtOffset(457), 457, 460))
		for i, at := range times {
			s.must(read(ctx, s.native, "events", client.At(at), i*each/2, i*each/2+1))
			if got, code := s.listOffset("events", at.UnixMilli()); got != int64(i*each/2) {
				s.t.Errorf("Kafka finds offset %d for part %d, with code %d", got, i, code)
			}
		}
		if got, _ := s.listOffset("events", earliest); got != 0 {
			s.t.Errorf("Kafka's earliest offset is %d", got)
		}
		for at := int64(0); at < all; {
			f := s.fetch(at, "events")[0]
			for _, r := range f.records {
				if r.Offset != at || !bytes.Equal(r.Value, body(int(at), size)) {
					s.t.Fatalf("Kafka gets %.20q at %d, want record %d", r.Value, r.Offset, at)
				}
				at++
			}
			if f.code != 0 || f.low != 0 || len(f.records) == 0 {
				s.t.Fatalf("Kafka's fetch at %d: code %d, first offset %d, %d records", at, f.code, f.low, len(f.records))
			}
		}
		https := webtest.Dial(s.t, s.node, "admin")
		if got := https.Do("GET", "/v1/topics/events/records?limit=1000", "").Want(200).Body; strings.Count(got,
			"record-") != all {
			s.t.Errorf("HTTPS gets %d records", strings.Count(got, "record-"))
		}
		https.Do("GET", "/record?topic=events&offset=333", "").Want(200, "record-000333")
		https.Do("GET", "/topic?name=events&offset=20", "").Want(200, "record-000020")

		s.consume(s.join("plain", client.GroupSpec{Topics: []string{"events"}}), "events", all)
		s.consume(s.join("keyed", client.GroupSpec{Topics: []string{"events"}, Order: "key"}), "events", all)
	})
}

func TestOldRecordsNeedTheSameRights(t *testing.T) {
	withSite(t, brokertest.Options{Policy: brokertest.PolicyFor("guest", "subscribe", "other")}, 0, func(s *tierSite) {
		s.create("events", client.TopicSpec{})
		s.publish("events", 0, 10, 100)
		s.awaitTiered("events")
		s.must(read(s.t.Context(), s.native, "events", client.Earliest(), 0, 10)) // so they are cached
		if err := read(s.t.Context(), s.dial("guest"), "events", client.Earliest(), 0, 1); !errors.Is(err, client.ErrDenied) {
			s.t.Errorf("a guest reads with the error %v", err)
		}
	})
}

func TestAbortedAndExpiredRecordsStayHidden(t *testing.T) {
	withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
		s.create("events", client.TopicSpec{})
		p := &kafkatest.Transactional{Client: kafkatest.Dial(s.t, s.node, "admin"), ID: "writer"}
		codes := []int16{p.Init(), p.Produce("events", "aborted"), p.End(false), p.Produce("events", "committed"),
			p.End(true)}
		_, err := s.native.Publish(s.t.Context(), "events", client.Record{Body: []byte("expires"), TTL: 30 * time.Second})
		s.must(err)
		s.awaitTiered("events")
		codes = append(codes, p.Produce("events", "open"))
		time.Sleep(31 * time.Second)
		s.must(s.Leader().Replica.Rotate(s.t.Context())) // the state forgets the aborted transaction
		f := s.fetch(0, "events")[0]
		if len(f.records) != 1 || string(f.records[0].Value) != "committed" || len(s.node.Replica.View().AbortedSpans()) > 0 {
			s.t.Errorf("got %+v; the producer had the codes %v", f, codes)
		}

		if p := s.partition("events"); p.Local() != p.Next-1 {
			s.t.Errorf("the disk begins at %d, and the open transaction at %d", p.Local(), p.Next-1)
		}
		if at, code := s.listOffset("events", largest); code != 0 || at != f.records[0].Offset { // not the expired one
			s.t.Errorf("the largest timestamp is at %d, with code %d", at, code)
		}
	})
}

func TestOldRecordsBecomeDeadLettersAndAreListed(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, brokertest.Options{Nodes: 3}, 1, func(s *tierSite) { // nothing stays cached
		ctx := s.t.Context()
		s.create("dead", client.TopicSpec{})
		for _, name := range []string{"events", "other"} {
			s.create(name, client.TopicSpec{})
			s.publish(name, 0, 1, 100)
		}

		s.awaitTiered("events", "other")
		evict := func() {
			id := s.partition("other").ID
			for _, n := range s.Nodes {
				n.Replica.Records().Read(nil, "", id, 0, 1, nil)
			}
			time.Sleep(time.Second)
		}

		for group, target := range map[string]string{"copies": "dead", "parks": ""} {
			d, err := s.join(group, client.GroupSpec{Topics: []string{"events"}, DeadLetter: target}).Next(ctx)
			s.must(err)
			evict()
			before := s.bucket.reads.Load()
			s.must(d.Term(ctx, "no"))
			if target != "" && s.bucket.reads.Load() == before {
				s.t.Error("the dead letter was copied without a download")
			}

			s.awaitTiered("dead")
			evict()
			var list []*client.DeadRecord
			for r, err := range s.native.Groups().PeekDeadRecords(ctx, group) {
				s.must(err)
				list = append(list, r)
			}

			if len(list) != 1 || list[0].DeadLetterTopic != target || list[0].Gone {
				s.t.Fatalf("%s: the dead records are %+v", group, list)
			}
		}

		if f := s.fetch(0, "dead")[0]; len(f.records) != 1 || !bytes.Equal(f.records[0].Value, body(0, 100)) {
			s.t.Errorf("the dead letters are %+v", f)
		}
	})
}

func TestABucketThatIsDownIsNeverAGap(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "old records cannot be read from the bucket")
	logtest.Expect(t, "tiering failed")
	logtest.Expect(t, "archiving failed")
	withSite(t, brokertest.Options{Nodes: 3}, 0, func(s *tierSite) {
		ctx := s.t.Context()
		s.create("events.old", client.TopicSpec{})
		time.Sleep(time.Second)
		s.publish("events.old", 0, 100, 1000)
		middle := s.now()
		s.publish("events.old", 100, 200, 1000)
		s.awaitTiered("events.old")
		s.bucket.down.Store(true)

		var waiting sync.WaitGroup
		waiting.Go(func() {
			if err := read(ctx, s.native, "events.old", client.Earliest(), 0, 210); err != nil {
				s.t.Error(err)
			}
		})
		s.publish("events.old", 200, 210, 1000)
		s.must(read(ctx, s.native, "events.old", client.AtOffset(200), 200, 210))
		s.publish("events.new", 0, 50, 1000)
		k := s.join("both", client.GroupSpec{Topics: []string{"events.>"}, MaxDeliver: 1, AckWait: time.Second})
		s.consume(k, "events.new", 50)
		if f := s.fetch(0, "events.old", "events.new"); f[0].code != 0 || len(f[0].records) > 0 || len(f[1].records) != 50 {
			s.t.Errorf("Kafka gets code %d and %d old records, and %d new ones", f[0].code, len(f[0].records), len(f[1].records))
		}
		if at, code := s.listOffset("events.old", middle.UnixMilli()); code != offsetNotAvailable {
			s.t.Errorf("a search gives offset %d and code %d", at, code)
		}
		if at, code := s.listOffset("events.old", time.Now().UnixMilli()); code != 0 || at != -1 {
			s.t.Errorf("a search among recent records gives offset %d and code %d", at, code)
		}
		began := time.Now()
		webtest.Dial(s.t, s.node, "admin").Do("GET", "/topic?name=events.old", "").Want(200, "bucket")
		if took := time.Since(began); took > 5*time.Second {
			s.t.Errorf("the topic's page takes %v", took)
		}
		if status := s.node.Replica.TierStatus(); !strings.Contains(status.Error, errDown.Error()) {
			s.t.Errorf("the status is %+v", status)
		}
		if g, err := s.native.Groups().Get(ctx,
			"both"); err != nil || g.Positions[1].Pending != 210 || g.Positions[1].AgeMs < 2000 {
			s.t.Errorf("the group is at %+v, %v", g.Positions, err)
		}
		time.Sleep(time.Minute)

		s.bucket.down.Store(false)
		waiting.Wait()
		s.consume(k, "events.old", 210)
		s.awaitTiered("events.old")
	})
}

// A fetch that ends must not cancel its download (Aiven-Open/tiered-storage-for-apache-kafka#483), and one fetch
// downloads for all its partitions (KAFKA-14915).
func TestFetchesOutlastASlowBucket(t *testing.T) {
	withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
		names := []string{"a", "b", "c", "d"}
		for _, name := range names {
			s.create(name, client.TopicSpec{})
			s.publish(name, 0, 10, 100)
		}

		s.awaitTiered(names...)
		s.bucket.delay.Store(int64(3 * time.Second))
		began, before := time.Now(), s.bucket.reads.Load()
		for got := 0; got < len(names) && time.Since(began) < time.Minute; {
			got = 0
			for _, f := range s.fetch(0, names...) {
				got += len(f.records) / 10
			}
		}

		if took, reads := time.Since(began), s.bucket.reads.Load()-before; took > 10*time.Second || reads > 3*4 {
			s.t.Errorf("four partitions took %v and %d requests", took, reads)
		}
	})
}

func TestADownloadMayTakeMinutesWhileItMakesProgress(t *testing.T) {
	withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
		s.create("events", client.TopicSpec{})
		s.publish("events", 0, 10, 100)
		s.awaitTiered("events")

		s.bucket.trickle.Store(true)
		for began := time.Now(); len(s.fetch(0, "events")[0].records) == 0; {
			if time.Since(began) > 10*time.Minute {
				s.t.Fatalf("no records after %d requests", s.bucket.reads.Load())
			}
			time.Sleep(time.Second)
		}
	})
}

func TestADamagedObjectIsCorruptAndAnotherBucketIsNot(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, damage := range map[string]func(path string, b []byte) error{
		"missing":   func(path string, _ []byte) error { return os.Remove(path) },
		"truncated": func(path string, b []byte) error { return os.WriteFile(path, b[:len(b)/2], 0o600) },
		"changed":   func(path string, b []byte) error { b[100]++; return os.WriteFile(path, b, 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
				s.create("events", client.TopicSpec{})
				for _, part := range [][2]int{{0, 10}, {10, 200}, {200, 210}} {
					s.publish("events", part[0], part[1], 1000)
					s.awaitTiered("events")
				}
				path := s.largestObject("events")
				intact, err := os.ReadFile(path)
				s.must(err)
				s.must(damage(path, bytes.Clone(intact)))
				ctx := s.t.Context()
				err = read(ctx, s.native, "events", client.Earliest(), 0, 210)
				if !errors.Is(err, client.ErrCorrupt) || !strings.HasPrefix(err.Error(), "record 10 ") {
					s.t.Errorf("the reader ends with %v", err)
				}
				if f := s.fetch(10, "events")[0]; f.code == 0 || f.code == 1 {
					s.t.Errorf("Kafka gets code %d", f.code)
				}
				s.must(read(ctx, s.native, "events", client.AtOffset(200), 200, 210))
				s.must(os.WriteFile(path, intact, 0o600))

				folder := filepath.Join(s.bucket.dir, "tier")
				s.must(os.Rename(folder, folder+"-away"))
				time.Sleep(2 * time.Second)
				time.AfterFunc(20*time.Second, func() { os.Rename(folder+"-away", folder) })
				s.must(read(ctx, s.native, "events", client.AtOffset(10), 10, 210))
			})
		})
	}
}

// Ten random readers have exhausted the memory of Redpanda (redpanda#6111). Here each reader advances, although the
// cache is much smaller than what they want, and nothing is downloaded again and again.
func TestManyReadersShareASmallCache(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, brokertest.Options{}, 2<<20, func(s *tierSite) {
		const topics, records, size = 40, 100, 10_000
		var names []string
		for i := range topics + 1 {
			names = append(names, fmt.Sprint("t", i))
			s.create(names[i], client.TopicSpec{})
			s.publish(names[i], 0, records, size)
		}

		s.awaitTiered(names...)
		info, err := s.native.Topics().Get(s.t.Context(), "t0")
		s.must(err)
		greedy := s.dial("greedy")
		modest := s.dial("modest")
		before := s.bucket.bytes.Load()
		var readers sync.WaitGroup

		for _, name := range names[1:] {
			readers.Go(func() {
				if err := read(s.t.Context(), greedy, name, client.Earliest(), 0, records); err != nil {
					s.t.Error(err)
				}
			})
		}

		time.Sleep(3 * latency)
		began := time.Now()
		s.must(read(s.t.Context(), modest, "t0", client.Earliest(), 0, 1))
		if took := time.Since(began); took > 6*latency {
			s.t.Errorf("another identity waits %v for its first record", took)
		}

		readers.Wait()
		if got, stored := s.bucket.bytes.Load()-before, int64((topics+1)*info.TieredBytes); got > stored*3/2 {
			s.t.Errorf("%d bytes were downloaded to read %d", got, stored)
		}
	})
}

// Without reading ahead, each block or object would cost a round trip or two.
func TestASequentialReaderIsReadAhead(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct{ objects, records, size, roundTrips int }{
		"large objects": {2, 240, 100_000, 20}, "small objects": {60, 1, 100, 45}, "large batches": {1, 12, 900_000, 14},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, brokertest.Options{}, 64<<20, func(s *tierSite) {
				s.create("events", client.TopicSpec{})
				for i := range c.objects {
					s.publish("events", i*c.records, (i+1)*c.records, c.size)
					s.awaitTiered("events")
				}

				began := time.Now()
				s.must(read(s.t.Context(), s.native, "events", client.Earliest(), 0, c.objects*c.records))
				if trips := int(time.Since(began) / latency); trips > c.roundTrips {
					s.t.Errorf("it took %d round trips, want at most %d", trips, c.roundTrips)
				}
			})
		})
	}
}

// Lists change under the readers (redpanda#12043), and records leave the disk between a look and a read.
func TestReadersKeepUpWhileRecordsMove(t *testing.T) {
	suite.Need(t, suite.Full)
	withSite(t, brokertest.Options{Nodes: 3}, 1<<20, func(s *tierSite) {
		const rounds, each = 40, 25
		s.create("events", client.TopicSpec{LocalAge: 100 * time.Millisecond})
		var readers sync.WaitGroup
		for round := range rounds {
			at := s.now()
			s.publish("events", round*each, (round+1)*each, 1000)
			readers.Go(func() {
				time.Sleep(time.Duration(round%8) * 200 * time.Millisecond)
				if err := read(s.t.Context(), s.native, "events", client.At(at), round*each, rounds*each); err != nil {
					s.t.Error(err)
				}
			})
			time.Sleep(170 * time.Millisecond)
		}

		readers.Wait()
		if p := s.partition("events"); p.Local() < rounds*each/2 {
			s.t.Errorf("only %d records have moved", p.Local())
		}
	})
}

func TestQuotasAndPurgesHoldForTheBucketWithoutAskingIt(t *testing.T) {
	suite.Need(t, suite.Check)
	withSite(t, brokertest.Options{Policy: brokertest.Policy + `quotas: [{topics: ">", storage: 1MiB}]`}, 0,
		func(s *tierSite) {
			ctx := s.t.Context()
			s.create("events", client.TopicSpec{})
			published, err := 0, error(nil)
			for ; err == nil && published < 100; published++ {
				_, err = s.native.Publish(ctx, "events", client.Record{Body: body(published, 200_000)})
				s.awaitTiered("events")
			}

			if !errors.Is(err, client.ErrLimit) {
				s.t.Fatalf("after %d records: %v", published, err)
			}

			_, err = s.native.Groups().Create(ctx, "late", client.GroupSpec{Topics: []string{"events"}}, client.Earliest())
			s.must(err)

			// The leader's own round may be due at this very moment, and its reads must not count.
			synctest.Wait()
			before := s.bucket.reads.Load()
			webtest.Dial(s.t, s.node, "admin").Do("GET", "/metrics", "").Want(200, `group="late"`)
			info, err := s.native.Topics().Purge(ctx, "events")
			s.must(err)
			if info.TieredBytes > 0 || s.bucket.reads.Load() > before {
				s.t.Errorf("%d bytes are left, after %d requests", info.TieredBytes, s.bucket.reads.Load()-before)
			}
			if f := s.fetch(0, "events")[0]; f.code != 1 {
				s.t.Errorf("Kafka gets code %d for a purged record", f.code)
			}
			s.publish("events", published-1, published, 100)
		})
}

func TestDeadLettersAreListedWhileEarlierOnesAreDeleted(t *testing.T) {
	withSite(t, brokertest.Options{}, 0, func(s *tierSite) {
		ctx := s.t.Context()
		s.create("dead", client.TopicSpec{})
		s.create("events", client.TopicSpec{})
		s.publish("events", 0, 3, 100)

		member := s.join("workers", client.GroupSpec{Topics: []string{"events"}, DeadLetter: "dead"})
		for range 3 {
			d, err := member.Next(ctx)
			s.must(err)
			s.must(d.Term(ctx, "no"))
		}
		s.awaitTiered("dead")

		// The first dead letter is deleted while the listing waits for its download.
		s.bucket.delay.Store(int64(time.Second))
		trim := state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: s.partition("dead").ID, Low: 1}}})
		purged := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() {
			_, _, err := s.Leader().Replica.ProposeAndWait(ctx, trim)
			purged <- err
		})

		listed := 0
		for _, err := range s.native.Groups().DeadRecords(ctx, "workers") {
			s.must(err)
			listed++
		}

		s.must(<-purged)
		if listed != 2 {
			s.t.Errorf("%d dead letters are listed, want the 2 that are left", listed)
		}
	})
}

// TestAReaderThatLeavesRaisesNoAlarm: a client disconnects while a node searches the bucket for it. The harness fails
// the test if a node then logs damage or an internal error.
func TestAReaderThatLeavesRaisesNoAlarm(t *testing.T) {
	withSite(t, brokertest.Options{Nodes: 3}, 0, func(s *tierSite) {
		s.create("events", client.TopicSpec{})
		s.publish("events", 0, 10, 100)
		middle := s.now()
		s.publish("events", 10, 20, 100)
		s.awaitTiered("events")

		// Each of these gives up when its context ends, and closes its connection.
		searches := map[string]func(context.Context){
			"native": func(ctx context.Context) {
				c := s.dial("leaver")
				defer c.Close(ctx)
				c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"events"}, From: client.At(middle)})
			},
			"HTTPS": func(ctx context.Context) {
				h := webtest.DialHTTP1(s.t, s.node, "leaver")
				url := h.URL + "/v1/topics/events/records?from=" + middle.UTC().Format(time.RFC3339Nano)
				q, err := http.NewRequestWithContext(ctx, "GET", url, nil)
				s.must(err)
				if answer, err := h.HTTP.Do(q); err == nil {
					s.t.Errorf("HTTPS answers with %s although the bucket stalls", answer.Status)
				}
			},
			"Kafka": func(ctx context.Context) {
				k := kafkatest.Dial(s.t, s.node, "leaver")
				defer k.Conn.Close()
				s.must(k.Send(listOffsetRequest("events", middle.UnixMilli())))
				<-ctx.Done()
			},
		}

		s.bucket.stall.Store(true)
		for name, search := range searches {
			before := s.bucket.reads.Load()
			ctx, cancel := context.WithTimeout(s.t.Context(), 10*latency)
			search(ctx)
			cancel()

			time.Sleep(2 * tier.ReadTimeout)
			if s.bucket.reads.Load() == before {
				s.t.Errorf("the search over %s has not reached the bucket", name)
			}
		}

		s.bucket.stall.Store(false)
		s.must(read(s.t.Context(), s.native, "events", client.At(middle), 10, 20))
	})
}
