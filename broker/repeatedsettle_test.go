package broker_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/brokertest"
)

// A repeated acknowledgement is confirmed only when a majority has the first one, which takes a round trip.
func TestRepeatedSettlementWaitsForTheFirst(t *testing.T) {
	const roundTrip = 20 * time.Millisecond

	synctest.Test(t, func(t *testing.T) {
		cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Distance: roundTrip})
		member := cluster.AwaitLeader().Dial(t, "worker")
		member.Publish("jobs", 0, "job")
		member.Request(&protocol.GroupCreate{Name: "workers", Start: protocol.StartEarliest,
			Spec: protocol.GroupSpec{Topics: []string{"jobs"}}})
		member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 1})
		job := lease(t, member)

		ack := &protocol.Settle{Sub: 1, Items: []protocol.Settlement{
			{Op: protocol.SettleAck, ID: job.ID, Offset: job.Offset, Count: 1, Attempt: job.Attempt}}}
		began := time.Now()
		member.Send(ack)
		answer := member.Request(ack)

		if settled, ok := answer.(*protocol.Settled); !ok || len(settled.Stale) > 0 {
			t.Errorf("the repeat got %+v, want a success", answer)
		}
		if took := time.Since(began); took < roundTrip {
			t.Errorf("the repeat was confirmed after %v, before a majority could have the first settlement", took)
		}
	})
}
