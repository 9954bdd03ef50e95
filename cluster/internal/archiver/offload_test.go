package archiver_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
)

// The trap: objects of removed topics stay.
func TestDeletedRecordsLeaveTheBucketInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.guardRestores(nil)
		s.write("a", 10, 1000)
		s.awaitMoved("a")
		s.wantRecords("a", 0, 30)
		old := s.needed(s.view())
		for _, name := range old {
			if text, err := os.ReadFile(s.path(name)); err != nil || bytes.Contains(text, []byte("plain text")) {
				t.Errorf("%s has plain text: %v", name, err)
			}
		}

		s.purge("a", 25)
		s.remove("b")
		time.Sleep(keep - time.Second)
		s.wantKept(old)
		time.Sleep(sweptWithin - keep)
		if gone := s.missing(old); len(gone) < len(old) {
			t.Errorf("only %q of %q are deleted", gone, old)
		}

		s.awaitSwept()
		s.wantRecords("a", 25, 30)
		if s.partition("a").Tier.Bytes > 6500 {
			t.Errorf("5 records of 1000 bytes take %d", s.partition("a").Tier.Bytes)
		}
	})
}

func TestEveryRestorableMomentKeepsItsObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		time.Sleep(keep + keep/2) // the oldest base has the tiers
		s.guardRestores(locked("/base/"))
		s.purge("a", 5)
		s.remove("b")
		time.Sleep(sweptWithin)
		restored := s.restore(true)
		restored.wantRecords("a", 0, 20)
		restored.wantRecords("b", 0, 20)
		restored.Stop("n1")
		s.guardRestores(nil)
		s.awaitSwept()
	})
}

func TestRetentionRunsForLongWithoutLossOrGarbage(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.guardRestores(nil)
		s.alter("a", client.TopicSpec{MaxAge: keep})
		s.alter("b", client.TopicSpec{MaxRecords: 25})
		for range 40 {
			s.write("a", 3, 1000)
			s.write("b", 3, 1000)
			time.Sleep(7 * time.Second)
		}

		s.until("a to expire", func() bool { return s.partition("a").Low == 140 })
		s.awaitSwept()
		s.wantRecords("b", 115, 140)
	})
}

// The bucket has 20 records of each topic, and the disk 20 more.
func TestRetentionCutsBeforeInAndBehindTheTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		s := tiered{startSite(t, 0)}
		cases := map[string]struct {
			spec     client.TopicSpec
			from, to topic.Offset // of Low
		}{
			"records.before": {client.TopicSpec{MaxRecords: 40}, 0, 0},
			"records.in":     {client.TopicSpec{MaxRecords: 31}, 9, 9},
			"records.behind": {client.TopicSpec{MaxRecords: 11}, 29, 29},
			"bytes.before":   {client.TopicSpec{MaxBytes: 41 * size}, 0, 0},
			"bytes.in":       {client.TopicSpec{MaxBytes: 31 * size}, 7, 9},
			"bytes.behind":   {client.TopicSpec{MaxBytes: 11 * size}, 26, 29},
		}

		for name := range cases {
			s.create(name, moveSoon)
			s.write(name, 20, size)
		}

		for name, c := range cases {
			s.awaitMoved(name)
			s.alter(name, client.TopicSpec{}, "tiered", "local_age")
			s.write(name, 20, size)
			s.alter(name, c.spec)
		}

		time.Sleep(25 * time.Second)
		for name, c := range cases {
			low := s.partition(name).Low
			s.wantRecords(name, low, 40)
			if low < c.from || low > c.to {
				t.Errorf("%s begins at %d, want %d to %d", name, low, c.from, c.to)
			}
		}
	})
}

func TestRetentionByAgeCutsBeforeInAndBehindTheTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const age, late = 40 * time.Second, 12 * time.Second
		s := tiered{startSite(t, 0)}
		s.create("a", client.TopicSpec{Tiered: true, LocalAge: time.Second, MaxAge: age})
		var written []time.Time
		for i := range 100 {
			if i == 20 {
				s.alter("a", client.TopicSpec{}, "tiered", "local_age")
			}
			if i < 40 {
				written = append(written, time.Now())
				s.write("a", 1, 100)
			}

			time.Sleep(time.Second)
			p := s.partition("a")
			if low := int(p.Low); low > 0 && time.Since(written[low-1]) < age ||
				low < len(written) && time.Since(written[low]) > age+late || i == 35 && p.Tier == nil {
				t.Fatalf("after %d s the partition is %+v", i+1, p)
			}
		}
	})
}

// Retention takes a view, and then asks the log. That may have dropped records in between.
func TestAnOffloadAfterTheViewOfRetentionIsNoCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.alter("b", client.TopicSpec{}, "tiered", "local_age")
		s.write("b", 2, 1000)
		log := s.Leader().Log
		for _, when := range []string{"active", "sealed"} {
			for _, id := range []topic.PartitionID{s.partition("a").ID, s.partition("b").ID} {
				byAge, err := log.LowOffsetByAge(id, time.Now().Add(-time.Hour).UnixMilli())
				s.check(err)
				bySize, err := log.LowOffsetBySize(id, 10_000)
				s.check(err)
				if byAge > 0 || bySize > 0 {
					t.Errorf("%s: the age cuts at %d, and the size at %d", when, byAge, bySize)
				}
			}
			s.rotate()
		}
	})
}

// The log takes the records of a segment to have one size. Here the large ones have moved, and 1,000 small ones stay.
func TestRetentionCountsWhatIsReallyLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tiered{newSite(t, 0)}
		s.change = func(o *node.Options) { o.Replica.Archive.Keep = time.Hour } // no base ends the segment
		s.Start("n1")
		s.publish(1)
		s.awaitArchived()
		s.create("a", moveSoon)
		s.write("a", 10, 200_000)
		s.awaitMoved("a")
		s.alter("a", client.TopicSpec{MaxBytes: 1_500_000}, "tiered", "local_age")
		for at := range topic.Offset(1000) {
			s.client.PublishAsync(t.Context(), "a", client.Record{Body: bodyAt("a", 10+at, 20)})
		}

		s.check(s.client.Flush(t.Context()))
		time.Sleep(25 * time.Second)
		s.wantRecords("a", 2, 1010)
	})
}

// transact publishes a record in a transaction, and returns a function that aborts it.
func (t tiered) transact(name string) (abort func()) {
	ref := state.TransactionRef{ID: "id", By: state.Certificate{Principal: "spiffe://test.example/client/orders"}}
	begin := &state.InitTransactions{TransactionRef: ref, NewProducer: 7, TimeoutMs: 600_000}
	ref.ProducerEpoch = t.propose(state.Encode(begin)).Transaction.ProducerEpoch
	t.propose(state.AppendProduce(nil, &state.Produce{Oldest: true, Transaction: &ref, Adds: true,
		Publish: state.Publish{Principal: ref.By.Principal, Producer: state.KafkaProducer(ref.Producer, true),
			Batches: []state.PublishBatch{{Partition: t.partition(name).ID, Epoch: uint64(ref.Epoch),
				Info: batch.Info{Count: 1}, Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("aborted")})}}}}))
	return func() { t.propose(state.Encode(&state.EndTransaction{TransactionRef: ref, NewProducer: 8})) }
}

// A round takes 64 MiB here.
func TestTieringIsTurnedOnForManyRecordsAndOffAgain(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := tiered{startSite(t, 0)}
		s.create("a", client.TopicSpec{})
		s.create("b", moveSoon)
		s.write("a", 5, 1000)
		abort := s.transact("a")
		s.write("a", 80, 1_000_000)
		s.rotate()
		s.alter("a", moveSoon)
		s.write("b", 5, 1000)
		s.awaitMoved("b")
		if s.partition("a").Tier.End != 5 {
			t.Errorf("with a transaction open at 5, the tier is %+v", s.partition("a").Tier)
		}

		abort()
		s.awaitMoved("a")
		s.alter("a", client.TopicSpec{}, "tiered", "local_age")
		s.write("a", 4, 1000)
		s.until("the disk to be free", func() bool { s.rotate(); return sealedBytes(s.Leader()) < 1_000_000 })
		time.Sleep(25 * time.Second)
		s.restart()
		got, p := s.offsets(s.Leader(), "a"), s.partition("a")
		if len(got) != 89 || slices.Contains(got, 5) || p.Local() != 87 || len(s.view().AbortedSpans()) > 0 {
			t.Errorf("got the offsets %v of %+v, and %v are aborted", got, p, s.view().AbortedSpans())
		}
	})
}

func TestDamageOnTheDiskHoldsUpNoOtherPartition(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := tiered{startSite(t, 0)}
		s.create("a", client.TopicSpec{})
		s.create("b", moveSoon)
		s.write("a", 80, 1_000_000)
		s.rotate()
		s.awaitArchived()
		time.Sleep(keep / 2)
		s.Stop("n1")
		files, err := filepath.Glob(filepath.Join(s.data, datadir.StoreFolder, "*", "*", "*"))
		s.check(err)
		record := bodyAt("a", 2, 100)
		for _, file := range files {
			if b, _ := os.ReadFile(file); bytes.Contains(b, record) {
				s.check(os.WriteFile(file, bytes.Replace(b, record, make([]byte, len(record)), 1), 0o600))
			}
		}

		s.Start("n1")
		s.alter("a", moveSoon)
		s.write("b", 5, 1000)
		s.awaitMoved("b")
		s.awaitError("topic a, partition 0")
		s.until("the garbage to go", func() bool {
			names, _ := s.stored(s.view().ClusterID())
			return slices.Equal(names, s.needed(s.view()))
		})

		if p := s.partition("a"); p.Local() != 2 {
			t.Errorf("record 2 is damaged, and the tier is %+v", p.Tier)
		}
	})
}

func sealedBytes(n *brokertest.Node) (bytes uint64) {
	segments, _ := n.Log.Sealed()
	for _, s := range segments {
		bytes += s.Bytes
	}
	return bytes
}

func TestNodesCopyOnlyLocalRecordsAndReadAll(t *testing.T) {
	lane.Slow(t)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 3)
		check := func(s tiered, what string, n *brokertest.Node) {
			t.Helper()
			s.wantRecords("a", 0, 32)
			if sealedBytes(n) > 1_000_000 {
				t.Errorf("after %s, %s has %d bytes in its segments", what, n.ID, sealedBytes(n))
			}
		}
		id := s.Followers()[0].ID
		s.Stop(id)
		s.write("a", 10, 1_000_000)
		s.awaitMoved("a")
		s.alter("a", client.TopicSpec{}, "tiered", "local_age")
		s.write("a", 2, 1000)
		s.publish(1100) // more than nodes keep in their raft log
		index, err := s.client.Storage().Erase(t.Context())
		s.check(err)
		s.until("erasure", func() bool { return s.view().Erasure().Done && s.view().Erasure().Index >= index })
		time.Sleep(30 * time.Second)
		s.Start(id)
		s.until("the install", func() bool { return s.Nodes[id].Replica.View().Applied() == s.view().Applied() })
		check(s, "an install", s.Nodes[id])

		s.Stop(id)
		s.check(os.RemoveAll(filepath.Join(s.data, id)))
		s.change = func(o *node.Options) { o.Peers.BootstrapExpect = 0 }
		replaced := make(chan error)
		go func() { time.Sleep(5 * time.Second); replaced <- s.client.Cluster().Replace(t.Context(), id) }()
		s.Start(id)
		s.check(<-replaced)
		check(s, "its replacement", s.Nodes[id])

		s.awaitArchived()
		restored := s.restore(false)
		check(restored, "a restore", restored.Leader())
		restored.Stop("n1")

		for _, other := range s.IDs {
			s.Kill(other)
		}
		survivor, err := recovery.OpenSurvivor(t.Context(), filepath.Join(s.data, id), nil, func(storage.SegmentStatus) {})
		s.check(err)
		s.check(survivor.Recover(t.Context(), recovery.RecoverOptions{SegmentBytes: 4 << 20, GuardBytes: 256 << 20}))
		s.check(survivor.Close())
		s.Start(id)
		check(s, "a recovery", s.Nodes[id])
	})
}

// The records are too few for a round, so only the look for overdue ones finds them.
func TestAFailingOffloadIsReportedUntilItWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		var failing atomic.Bool
		prefix := filepath.Dir(s.needed(s.view())[0])
		s.bucket.set(func(_ context.Context, r request) error {
			if failing.Load() && r.is("put", prefix) {
				return errDown
			}
			return r.do()
		})

		failing.Store(true)
		s.write("a", 1, 1000)
		s.awaitError("topic a, partition 0")
		for range 25 {
			time.Sleep(time.Second)
			if !strings.Contains(s.tierStatus().Error, errDown.Error()) {
				t.Fatalf("the status is %+v", s.tierStatus())
			}
		}

		s.write("b", 1, 1000)
		s.awaitMoved("b")
		failing.Store(false)
		s.awaitMoved("a")
		s.until("the error to end", func() bool { return s.tierStatus().Error == "" })
		s.wantRecords("a", 0, 21)
	})
}
