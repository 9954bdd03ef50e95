package cluster_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func hasRewritten(n *clustertest.Node) bool {
	return slices.ContainsFunc(n.Log.Status(), func(s storage.SegmentStatus) bool {
		return strings.Contains(s.Name,
			".")
	})
}

// TestExpiringSegmentsAreNotRewritten: retention eats through each segment in half a minute, so none is merged. When it
// stops in the middle of one, that is merged.
func TestExpiringSegmentsAreNotRewritten(t *testing.T) {
	suite.Need(t, suite.Full)
	const body, kept = 8 << 10, 100 // a record each second, and 30 in a segment
	for name, spec := range map[string]protocol.TopicSpec{"records": {MaxRecords: kept}, "bytes": {MaxBytes: kept * body},
		"age": {MaxAge: kept * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			n := clustertest.Start(t, t.TempDir())
			w := &tenant{records: 1, body: body, p: createLimited(t, n.Replica, "t", spec)}
			for w.next < kept+55 {
				w.round(t, n)
				if w.next%30 == 0 {
					if err := n.Replica.Rotate(t.Context()); err != nil {
						t.Fatal(err)
					}
				}

				time.Sleep(time.Second)
				synctest.Wait()
				if hasRewritten(n) {
					t.Fatalf("%s: a segment was rewritten after %d s", name, w.next)
				}
			}

			time.Sleep(time.Minute)
			synctest.Wait()
			if spec.MaxAge == 0 && !hasRewritten(n) {
				t.Errorf("%s: the segment stays mostly dead, from offset %d", name, lowOf(n.Replica, w.p))
			}
		})
	}
}

// TestSegmentsEndEarly: while little is retained, a segment of the default size ends at 64 MiB. A chosen size holds.
func TestSegmentsEndEarly(t *testing.T) {
	suite.Need(t, suite.Nightly, "writes 270 MiB")
	for segmentBytes, want := range map[int64]uint64{0: 1, storage.SegmentBytesDefault: 0} {
		synctest.Test(t, func(t *testing.T) {
			n := clustertest.StartWith(t, t.TempDir(), segmentBytes)
			if n.Log.SegmentBytes() <= storage.SegmentBytesEarly {
				t.Skip("the disk is too small for large segments")
			}

			w := &tenant{records: 130, body: 512 << 10, p: createTopic(t, n.Replica, "t")}
			before := n.Replica.View().Segment()
			w.round(t, n)
			time.Sleep(5 * time.Second)
			if n.Replica.View().Segment() != before {
				t.Errorf("size %d: a segment has ended before anything was deleted", segmentBytes)
			}

			n.Log.Trim(w.p, 65)
			time.Sleep(5 * time.Second)
			synctest.Wait()
			if n.Replica.View().Segment()-before != want {
				t.Errorf("size %d: %d rotations, want %d", segmentBytes, n.Replica.View().Segment()-before, want)
			}
		})
	}
}

// TestBacklogLimitsPublishers: the leader compacts a large backlog before its interval is over, and limits publishers
// until it is done. Only the topic with the backlog is limited.
func TestBacklogLimitsPublishers(t *testing.T) {
	suite.Need(t, suite.Nightly, "writes 200 MiB")
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.StartWith(t, t.TempDir(), 4<<20)
		p := createLimited(t, n.Replica, "table", protocol.TopicSpec{Compact: true})
		other := createLimited(t, n.Replica, "other", protocol.TopicSpec{Compact: true})
		blob := batch.AppendRecord(nil, &batch.Record{Key: []byte("k"), Body: make([]byte, 512<<10)})
		small := batch.AppendRecord(nil, &batch.Record{Key: []byte("k"), Body: make([]byte, 10<<10)})

		for i := range uint64(200) {
			cmd := state.AppendPublish(nil, &producerstate.Publish{Principal: "test", Batches: []producerstate.PublishBatch{
				{Partition: p, Sequence: i, Info: batch.Info{Count: 1, Keys: 1}, Records: blob},
				{Partition: other, Sequence: i, Info: batch.Info{Count: 1, Keys: 1}, Records: small}}})
			if r, _, err := n.Replica.ProposeAndWait(t.Context(), cmd); err != nil || r.Status != apply.StatusOK {
				t.Fatalf("publish: %+v, %v", r, err)
			}
			synctest.Wait()
		}

		time.Sleep(time.Second)
		if limits := n.Log.Scheduler().PublishLimits(); limits["table"] == 0 || len(limits) > 1 {
			t.Errorf("the limits are %v", limits)
		}

		time.Sleep(5 * time.Second)
		if limit, bytes := n.Log.Scheduler().PublishLimit("table"), n.Log.PartitionBytes(p); limit > 0 || bytes > 8<<20 {
			t.Errorf("the limit is still %d, with %d bytes", limit, bytes)
		}
	})
}

// pauses reports whether a scheduler makes tasks wait for the foreground, on any number of cores.
func pauses(s *background.Scheduler) bool {
	tasks := make([]*background.Task, 1000)
	for i := range tasks {
		tasks[i] = s.Task(nil)
		tasks[i].Yield()
	}
	time.Sleep(time.Millisecond)
	began := time.Now()
	s.Appended(1)
	return slices.ContainsFunc(tasks, func(task *background.Task) bool { task.Yield(); return time.Since(began) > 0 })
}

// TestErasingHurries: a round that was asked for does not yield to the foreground, and later work does again.
func TestErasingHurries(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, t.TempDir())
		if _, err := n.Replica.Erase(t.Context(), cluster.AuthVersion{}, ""); err != nil {
			t.Fatal(err)
		}

		time.Sleep(600 * time.Millisecond)
		if pauses(n.Log.Scheduler()) {
			t.Error("the round yields")
		}

		time.Sleep(time.Minute)
		if !pauses(n.Log.Scheduler()) {
			t.Error("nothing yields after the round")
		}
	})
}

// Background work leaves the disk to an election, unless it is behind. It goes on by itself, also without appends.
func TestElectionSuspendsBackgroundWork(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		leader := f.ready(f.ids...)
		f.settle()

		scheduler := f.followers(leader)[0].Log.Scheduler()
		pauseOf := func(behind bool) time.Duration {
			task := scheduler.Task(func() bool { return behind })
			task.Yield()
			time.Sleep(100 * time.Millisecond) // This is its work.

			began := time.Now()
			task.Yield()
			return time.Since(began)
		}

		leader.Replica.Links().Suspend(errors.New("the test killed it"))
		urgent := pauseOf(true)
		during := pauseOf(false)
		after := pauseOf(false)
		if urgent != 0 || during < background.Lease/2 || during > background.Lease || after != 0 {
			t.Errorf("pauses: %v while behind, %v during the election, and %v after it", urgent, during, after)
		}
	})
}
