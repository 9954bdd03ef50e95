package integration

import (
	"math"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// While the leader has no memory for its own reads, they wait, and hold up neither a link nor a scrape.
func TestOwnReadsWaitForMemory(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader := s.AwaitLeader()
		admin := leader.Dial(t, "admin")
		mustSucceed(t, admin, &protocol.TopicCreate{Name: "dead"})
		mustSucceed(t, admin, &protocol.TopicCreate{Name: "later"})
		partition := createJobs(t, leader, protocol.GroupSpec{DeadLetter: "dead"}, make([]batch.Record, 1))
		mustSucceed(t, admin, &protocol.GroupCreate{Name: "ordered", Start: protocol.StartEarliest,
			Spec: protocol.GroupSpec{Topics: []string{"jobs"}, Order: protocol.OrderKey}})

		budget := sessionNode(leader.Broker).Reads
		half, otherHalf := budget.For("a", math.MaxInt), budget.For("b", math.MaxInt)
		half.Acquire(t.Context())
		otherHalf.Acquire(t.Context())
		defer half.Release()

		member := s.Followers()[0].Dial(t, "user")
		member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 1})
		receiveLeases(t, member, 1)
		member.Send(&protocol.Settle{Sub: 1,
			Items: []protocol.Settlement{{Op: protocol.SettleTerm, ID: partition, Count: 1, Attempt: 1}}})
		member.Send(&protocol.Consume{Sub: 2, Group: "ordered", Window: 1})
		mustSucceed(t, admin, &protocol.Schedule{Topic: "later", DelayMs: 100, Producer: [16]byte{2},
			Records: recordOf("x")})
		leader.Dial(t, "admin").Send(&protocol.GroupCreate{Name: "recent", Start: protocol.StartTime, Value: 1,
			Spec: protocol.GroupSpec{Topics: []string{"jobs"}}})

		wantDone := func(want bool) {
			ordered := admin.Request(&protocol.GroupGet{Name: "ordered"}).(*protocol.ConsumerGroup)
			_, searched := leader.Replica.View().Group("recent")
			for read, done := range map[string]bool{
				"look-ahead":     ordered.Info.Members.InFlight > 0,
				"dead letter":    leader.StoredBytes("dead") > 0,
				"delayed record": leader.StoredBytes("later") > 0,
				"search by time": searched,
			} {
				if done != want {
					t.Errorf("the %s is done: %t, want %t", read, done, want)
				}
			}
			wantIntactLinks(t, s)
		}

		time.Sleep(8 * time.Second) // A link ends after 6 s of silence.
		wantDone(false)

		half.Release()
		otherHalf.Release()
		time.Sleep(time.Second)
		wantDone(true)

		mustSucceed(t, admin, &protocol.DeadList{Group: "workers"})
		time.Sleep(time.Millisecond)
		if used := budget.UsedRatio(); used != 0 {
			t.Errorf("%v of the budget was not given back", used)
		}
	})
}
