package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDeadLetterWaitsForDescriptors: a record is not parked for good because its segment cannot be opened just now.
func TestDeadLetterWaitsForDescriptors(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "too many open files")
	withCluster(t, func(t *testing.T, s *testCluster) {
		s.createClusterGroup(1, client.GroupSpec{DeadLetter: "orders.dead"})
		if err := s.Leader().Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second)
		for _, id := range s.IDs { // afterwards no node has the segment open
			s.Stop(id)
			s.Start(id)
		}

		time.Sleep(5 * time.Second)                 // every node has stored the term, for which it needs a descriptor
		d := next(t, s.member(s.Followers()[0], 1)) // the follower reads it for the member, the leader for the letter
		restore := processtest.LimitFiles(t, 0)
		err := d.Term(t.Context(), "bad")
		restore()
		if err != nil {
			d = next(t, s.member(s.Followers()[0], 1))
			err = d.Term(t.Context(), "bad")
		}
		if list := deadOf(t, s.dial(s.Leader())); err != nil || len(list) != 1 || list[0].DeadLetterTopic == "" {
			t.Errorf("dead records %+v, %v; want one with a dead letter", list, err)
		}
	})
}
