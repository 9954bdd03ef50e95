package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A second settlement is confirmed only when a majority has the first one, which takes a round trip. The first counts.
func TestRepeatedSettlementWaitsForTheFirst(t *testing.T) {
	suite.Need(t, suite.Check)
	const roundTrip = 20 * time.Millisecond

	for first, wantPending := range map[uint8]uint64{protocol.SettleAck: 0, protocol.SettleNack: 1} {
		synctest.Test(t, func(t *testing.T) {
			cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Distance: roundTrip})
			createJobs(t, cluster.AwaitLeader(), protocol.GroupSpec{}, make([]batch.Record, 1))
			member := cluster.Leader().Dial(t, "user")
			member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 1})
			job := lease(t, member)

			settle := func(op uint8) *protocol.Settle {
				return &protocol.Settle{Sub: 1, Items: []protocol.Settlement{
					{Op: op, ID: job.ID, Offset: job.Offset, Count: 1, Attempt: job.Attempt}}}
			}
			began := time.Now()
			member.Send(settle(first))
			answer := member.Request(settle(protocol.SettleAck))

			if settled, ok := answer.(*protocol.Settled); !ok || len(settled.Stale) > 0 {
				t.Errorf("the second settlement got %+v, want a success", answer)
			}
			if took := time.Since(began); took < roundTrip {
				t.Errorf("it was confirmed after %v, before a majority could have the first one", took)
			}
			if got := workersInfo(t, cluster.Leader()).Positions[0].Pending; got != wantPending {
				t.Errorf("after operation %d and an ack, %d records are pending, want %d", first, got, wantPending)
			}
		})
	}
}

// A new leader accepts a late acknowledgement, so Consume must send none for a record that its handler has refused.
func TestHandlerThatNacksAndReturnsLaterGetsItsRetry(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		createJobs(t, n, protocol.GroupSpec{}, make([]batch.Record, 1))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()

		var lastAttempt uint64
		worker := dial(t, n, "user")
		worker.Consume(ctx, "workers", client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			lastAttempt = d.Attempt
			if d.Attempt == 1 {
				d.NackWith(client.NackOptions{Delay: new(5 * time.Second)})
				time.Sleep(time.Second)
			}
			return nil
		})

		if lastAttempt != 2 {
			t.Errorf("the last delivery was number %d, want 2", lastAttempt)
		}
	})
}
