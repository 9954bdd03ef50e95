package integration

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
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// The trap: objects of removed topics stay.
func TestDeletedRecordsLeaveTheBucketInTime(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.GuardRestores(nil)
		s.Write("a", 10, 1000)
		s.AwaitMoved("a")
		s.WantRecords("a", 0, 30)
		old := s.Needed(s.View())
		for _, name := range old {
			if text, err := os.ReadFile(s.Path(name)); err != nil || bytes.Contains(text, []byte("plain text")) {
				t.Errorf("%s has plain text: %v", name, err)
			}
		}

		s.Purge("a", 25)
		s.Remove("b")
		time.Sleep(archivetest.Keep - time.Second)
		s.WantKept(old)
		time.Sleep(archivetest.SweptWithin - archivetest.Keep)
		if gone := s.Missing(old); len(gone) < len(old) {
			t.Errorf("only %q of %q are deleted", gone, old)
		}

		s.AwaitSwept()
		s.WantRecords("a", 25, 30)
		if s.Partition("a").Tier.Bytes > 6500 {
			t.Errorf("5 records of 1000 bytes take %d", s.Partition("a").Tier.Bytes)
		}
	})
}

func TestEveryRestorableMomentKeepsItsObjects(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		time.Sleep(archivetest.Keep + archivetest.Keep/2) // the oldest base has the tiers
		s.GuardRestores(archivetest.Locked("/base/"))
		s.Purge("a", 5)
		s.Remove("b")
		time.Sleep(archivetest.SweptWithin)
		restored := s.Restore(true)
		restored.WantRecords("a", 0, 20)
		restored.WantRecords("b", 0, 20)
		restored.Stop("n1")
		s.GuardRestores(nil)
		s.AwaitSwept()
	})
}

func TestRetentionRunsForLongWithoutLossOrGarbage(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.GuardRestores(nil)
		s.Alter("a", client.TopicSpec{MaxAge: archivetest.Keep})
		s.Alter("b", client.TopicSpec{MaxRecords: 25})
		for range 40 {
			s.Write("a", 3, 1000)
			s.Write("b", 3, 1000)
			time.Sleep(7 * time.Second)
		}

		s.Until("a to expire", func() bool { return s.Partition("a").Low == 140 })
		s.AwaitSwept()
		s.WantRecords("b", 115, 140)
	})
}

// The bucket has 20 records of each topic, and the disk 20 more.
func TestRetentionCutsBeforeInAndBehindTheTier(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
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
			s.Create(name, archivetest.MoveSoon)
			s.Write(name, 20, size)
		}

		for name, c := range cases {
			s.AwaitMoved(name)
			s.Alter(name, client.TopicSpec{}, "tiered", "local_age")
			s.Write(name, 20, size)
			s.Alter(name, c.spec)
		}

		time.Sleep(25 * time.Second)
		for name, c := range cases {
			low := s.Partition(name).Low
			s.WantRecords(name, low, 40)
			if low < c.from || low > c.to {
				t.Errorf("%s begins at %d, want %d to %d", name, low, c.from, c.to)
			}
		}
	})
}

func TestRetentionByAgeCutsBeforeInAndBehindTheTier(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const age, late = 40 * time.Second, 12 * time.Second
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		s.Create("a", client.TopicSpec{Tiered: true, LocalAge: time.Second, MaxAge: age})
		var written []time.Time
		for i := range 100 {
			if i == 20 {
				s.Alter("a", client.TopicSpec{}, "tiered", "local_age")
			}
			if i < 40 {
				written = append(written, time.Now())
				s.Write("a", 1, 100)
			}

			time.Sleep(time.Second)
			p := s.Partition("a")
			if low := int(p.Low); low > 0 && time.Since(written[low-1]) < age ||
				low < len(written) && time.Since(written[low]) > age+late || i == 35 && p.Tier == nil {
				t.Fatalf("after %d s the partition is %+v", i+1, p)
			}
		}
	})
}

// Retention takes a view, and then asks the log. That may have dropped records in between.
func TestAnOffloadAfterTheViewOfRetentionIsNoCut(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.Alter("b", client.TopicSpec{}, "tiered", "local_age")
		s.Write("b", 2, 1000)
		log := s.Leader().Log
		for _, when := range []string{"active", "sealed"} {
			for _, id := range []topic.PartitionID{s.Partition("a").ID, s.Partition("b").ID} {
				byAge, err := log.LowOffsetByAge(id, time.Now().Add(-time.Hour).UnixMilli())
				s.Check(err)
				bySize, err := log.LowOffsetBySize(id, 10_000)
				s.Check(err)
				if byAge > 0 || bySize > 0 {
					t.Errorf("%s: the age cuts at %d, and the size at %d", when, byAge, bySize)
				}
			}
			s.Rotate()
		}
	})
}

// The log takes the records of a segment to have one size. Here the large ones have moved, and 1,000 small ones stay.
func TestRetentionCountsWhatIsReallyLocal(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.NewSite(t, 0)}
		s.Change = func(o *node.Options) { o.Replica.Archive.Keep = time.Hour } // no base ends the segment
		s.Start("n1")
		s.Publish(1)
		s.AwaitArchived()
		s.Create("a", archivetest.MoveSoon)
		s.Write("a", 10, 200_000)
		s.AwaitMoved("a")
		s.Alter("a", client.TopicSpec{MaxBytes: 1_500_000}, "tiered", "local_age")
		set := s.Client.NewPublishSet()
		for at := range topic.Offset(1000) {
			set.Add(t.Context(), "a", client.Record{Body: archivetest.BodyAt("a", 10+at, 20)})
		}

		s.Check(set.Wait(t.Context()))
		time.Sleep(25 * time.Second)
		s.WantRecords("a", 2, 1010)
	})
}

// transact publishes a record in a transaction, and returns a function that aborts it.
func transact(s archivetest.TieredSite, name string) (abort func()) {
	ref := txnstate.TransactionRef{ID: "id", By: certstate.Certificate{Principal: "spiffe://test.example/client/orders"}}
	begin := &txnstate.InitTransactions{TransactionRef: ref, NewProducer: 7, TimeoutMs: 600_000}
	ref.ProducerEpoch = txnstate.OutcomeOf(new(s.Propose(state.Encode(begin)))).Transaction.ProducerEpoch
	s.Propose(state.AppendProduce(nil, &producerstate.Produce{Oldest: true, Transaction: &ref, Adds: true,
		Publish: producerstate.Publish{Principal: ref.By.Principal, Producer: txnstate.KafkaProducer(ref.Producer, true),
			Batches: []producerstate.PublishBatch{{Partition: s.Partition(name).ID, Epoch: uint64(ref.Epoch),
				Info: batch.Info{Count: 1}, Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("aborted")})}}}}))
	return func() { s.Propose(state.Encode(&txnstate.EndTransaction{TransactionRef: ref, NewProducer: 8})) }
}

// A round takes 64 MiB here.
func TestTieringIsTurnedOnForManyRecordsAndOffAgain(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		s.Create("a", client.TopicSpec{})
		s.Create("b", archivetest.MoveSoon)
		s.Write("a", 5, 1000)
		abort := transact(s, "a")
		s.Write("a", 80, 1_000_000)
		s.Rotate()
		s.Alter("a", archivetest.MoveSoon)
		s.Write("b", 5, 1000)
		s.AwaitMoved("b")
		if s.Partition("a").Tier.End != 5 {
			t.Errorf("with a transaction open at 5, the tier is %+v", s.Partition("a").Tier)
		}

		abort()
		s.AwaitMoved("a")
		s.Alter("a", client.TopicSpec{}, "tiered", "local_age")
		s.Write("a", 4, 1000)
		s.Until("the disk to be free", func() bool { s.Rotate(); return sealedBytes(s.Leader()) < 1_000_000 })
		time.Sleep(25 * time.Second)
		s.Restart()
		got, p := s.Offsets(s.Leader(), "a"), s.Partition("a")
		if len(got) != 89 || slices.Contains(got, 5) || p.Local() != 87 || len(s.View().AbortedSpans()) > 0 {
			t.Errorf("got the offsets %v of %+v, and %v are aborted", got, p, s.View().AbortedSpans())
		}
	})
}

func TestDamageOnTheDiskHoldsUpNoOtherPartition(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		s.Create("a", client.TopicSpec{})
		s.Create("b", archivetest.MoveSoon)
		s.Write("a", 80, 1_000_000)
		s.Rotate()
		s.AwaitArchived()
		time.Sleep(archivetest.Keep / 2)
		s.Stop("n1")
		files, err := filepath.Glob(filepath.Join(s.DataDir, datadir.StoreFolder, "*", "*", "*"))
		s.Check(err)
		record := archivetest.BodyAt("a", 2, 100)
		for _, file := range files {
			if b, _ := os.ReadFile(file); bytes.Contains(b, record) {
				s.Check(os.WriteFile(file, bytes.Replace(b, record, make([]byte, len(record)), 1), 0o600))
			}
		}

		s.Start("n1")
		s.Alter("a", archivetest.MoveSoon)
		s.Write("b", 5, 1000)
		s.AwaitMoved("b")
		s.AwaitError("topic a, partition 0")
		s.Until("the garbage to go", func() bool {
			names, _ := s.Stored(s.View().ClusterID())
			return slices.Equal(names, s.Needed(s.View()))
		})

		if p := s.Partition("a"); p.Local() != 2 {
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
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 3)
		check := func(s archivetest.TieredSite, what string, n *brokertest.Node) {
			t.Helper()
			s.WantRecords("a", 0, 32)
			if sealedBytes(n) > 1_000_000 {
				t.Errorf("after %s, %s has %d bytes in its segments", what, n.ID, sealedBytes(n))
			}
		}
		id := s.Followers()[0].ID
		s.Stop(id)
		s.Write("a", 10, 1_000_000)
		s.AwaitMoved("a")
		s.Alter("a", client.TopicSpec{}, "tiered", "local_age")
		s.Write("a", 2, 1000)
		s.Publish(1100) // more than nodes keep in their raft log
		index, err := admin.New(s.Client).Storage().Erase(t.Context())
		s.Check(err)
		s.Until("erasure", func() bool { return s.View().Erasure().Done && s.View().Erasure().Index >= index })
		time.Sleep(30 * time.Second)
		s.Start(id)
		s.Until("the install", func() bool { return s.Nodes[id].Replica.View().Applied() == s.View().Applied() })
		check(s, "an install", s.Nodes[id])

		s.Stop(id)
		s.Check(os.RemoveAll(filepath.Join(s.DataDir, id)))
		s.Change = func(o *node.Options) { o.Peers.BootstrapExpect = 0 }
		replaced := make(chan error)
		go func() {
			time.Sleep(5 * time.Second)
			replaced <- admin.New(s.Client).Cluster().Replace(t.Context(), id)
		}()
		s.Start(id)
		s.Check(<-replaced)
		check(s, "its replacement", s.Nodes[id])

		s.AwaitArchived()
		restored := s.Restore(false)
		check(restored, "a restore", restored.Leader())
		restored.Stop("n1")

		for _, other := range s.IDs {
			s.Kill(other)
		}
		survivor, err := recovery.OpenSurvivor(t.Context(), filepath.Join(s.DataDir, id), nil, func(storage.SegmentStatus) {})
		s.Check(err)
		s.Check(survivor.Recover(t.Context(), recovery.RecoverOptions{SegmentBytes: 4 << 20, GuardBytes: 256 << 20}))
		s.Check(survivor.Close())
		s.Start(id)
		check(s, "a recovery", s.Nodes[id])
	})
}

// The records are too few for a round, so only the look for overdue ones finds them.
func TestAFailingOffloadIsReportedUntilItWorks(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		var failing atomic.Bool
		prefix := filepath.Dir(s.Needed(s.View())[0])
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if failing.Load() && r.Is("put", prefix) {
				return archivetest.ErrDown
			}
			return r.Do()
		})

		failing.Store(true)
		s.Write("a", 1, 1000)
		s.AwaitError("topic a, partition 0")
		for range 25 {
			time.Sleep(time.Second)
			if !strings.Contains(s.TierStatus().Error, archivetest.ErrDown.Error()) {
				t.Fatalf("the status is %+v", s.TierStatus())
			}
		}

		s.Write("b", 1, 1000)
		s.AwaitMoved("b")
		failing.Store(false)
		s.AwaitMoved("a")
		s.Until("the error to end", func() bool { return s.TierStatus().Error == "" })
		s.WantRecords("a", 0, 21)
	})
}
