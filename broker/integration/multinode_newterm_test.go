package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A worker has the old record, or has finished it, when the leader changes. Then a new record is published, and another
// worker waits for it.
func TestOnlyRecordsThatMayBeRunningWaitAfterAnElection(t *testing.T) {
	suite.Need(t, suite.Full)
	byKey := protocol.GroupSpec{Order: protocol.OrderKey}
	limited := protocol.GroupSpec{MaxInFlight: 2}

	for name, c := range map[string]struct {
		spec   protocol.GroupSpec
		worker string // what the holder of the old record does
		early  bool
	}{
		"no order":                 {protocol.GroupSpec{}, "is away", true},
		"order, nothing left":      {byKey, "has finished", true},
		"order, all claimed":       {byKey, "claims", true},
		"order, unclaimed":         {byKey, "is away", false},
		"max_in_flight, finished":  {limited, "has finished", true},
		"max_in_flight, unclaimed": {limited, "is away", false},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				time.Sleep(3 * time.Second)
				node := s.Followers()[0]
				admin := node.Dial(t, "admin")
				admin.Publish("orders", 0, "old")
				c.spec.Topics = []string{"orders"}
				admin.Request(&protocol.GroupCreate{Name: "billing", Spec: c.spec, Start: protocol.StartEarliest})

				join := func(member byte, window uint32) *brokertest.Raw {
					r := node.Dial(t, "user")
					r.Send(&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{member}, Window: window})
					return r
				}

				holder := join(1, 1)
				old := lease(t, holder)
				if c.worker == "has finished" {
					holder.Request(&protocol.Settle{Sub: 1, Items: []protocol.Settlement{{Op: protocol.SettleAck,
						ID: old.ID, Offset: old.Offset, Count: 1, Attempt: old.Attempt}}})
				}
				if c.worker != "claims" {
					holder.Close()
				}

				other := join(2, 10)
				elected := time.Now()
				s.Leader().Replica.TransferLeadership(t.Context())
				time.Sleep(200 * time.Millisecond)
				node.Dial(t, "admin").Publish("orders", 1, "new")

				if c.early {
					if got := lease(t, other); got.Offset != 1 || time.Since(elected) > time.Second {
						t.Errorf("record %d came after %v, want the new one at once", got.Offset, time.Since(elected))
					}
				}
				if c.worker == "is away" {
					if got := lease(t, other); got.Offset != 0 || time.Since(elected) < protocol.RejoinTime {
						t.Errorf("record %d came after %v, want the old one after 5 s", got.Offset, time.Since(elected))
					}
				}
			})
		})
	}
}
