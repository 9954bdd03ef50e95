package cluster_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// merged waits until the nodes have exactly the segments of their layouts.
func (s *replicaSet) merged(nodes ...*member) {
	s.t.Helper()
	synctest.Wait()
	for _, m := range nodes {
		for wait := 0; !hasLayout(m.Replica.View(), m.Log) ||
			m.Replica.View().Layout().Generation < newestMerge(nodes); wait++ {
			if wait > 1200 {
				s.t.Fatalf("%s has\n%swant %v", m.id, segmentSums(s.t, m.Log), m.Replica.View().Layout().Segments)
			}
			time.Sleep(500 * time.Millisecond)
		}
	}
}

func newestMerge(nodes []*member) (generation uint64) {
	for _, m := range nodes {
		generation = max(generation, m.Replica.View().Layout().Generation)
	}
	return generation
}

func hasLayout(view *state.View, log *storage.Log) bool {
	li, _ := log.Exporter.Listing()
	return slices.EqualFunc(li.Segments, view.Layout().Segments,
		func(e storage.ListedSegment, id plan.ID) bool { return e.ID == id })
}

func (s *replicaSet) trim(p topic.PartitionID, low topic.Offset) {
	s.t.Helper()
	cmd := state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: p, Low: low}}})
	if _, _, err := s.leader().Replica.ProposeAndWait(s.t.Context(), cmd); err != nil {
		s.t.Fatal(err)
	}
}

// TestMergePendingAtRestart: a follower stops before it has merged, and the command lies before its checkpoint. It
// writes the same segment by itself, although more was trimmed since.
func TestMergePendingAtRestart(t *testing.T) {
	suite.Need(t, suite.Check)
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		p, late := createTopic(t, c.leader().Replica, "orders"), c.followers()[0]
		late.Log.PauseCompaction()
		c.sealSome(t, p, 0, 3)
		c.trim(p, 5)
		c.merged(c.leader())
		c.trim(p, 6)
		c.seal(c.followers()...)
		c.stop(late.id)
		late = c.start(late.id)
		c.same(c.allNodes()...)
		if s := late.Log.Status()[0]; s.Contents.Records != 5 || c.segments.fetched(late.id) > 0 {
			t.Errorf("%+v after fetching %d bytes", s, c.segments.fetched(late.id))
		}
	})
}

// TestSortYields: a mixed segment is not sorted while publishers are busy, but soon after.
func TestSortYields(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, t.TempDir())
		var topics []*tenant
		for i := range 16 {
			topics = append(topics, &tenant{records: 1, body: 64 << 10,
				p: createTopic(t, n.Replica, topic.Name(fmt.Sprint("t", i)))})
		}

		load := func(rounds int, pause time.Duration) {
			for range rounds {
				for _, w := range topics {
					w.round(t, n)
				}
				time.Sleep(pause)
			}
		}

		load(8, 4*time.Second) // the writer writes each round by itself
		if err := n.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}

		load(15, 150*time.Millisecond)
		busy := n.Log.Status()[0].Name
		time.Sleep(2 * time.Second)
		if quiet := n.Log.Status()[0].Name; quiet != busy+".1" {
			t.Errorf("segment %s under load, %s after it", busy, quiet)
		}
	})
}
