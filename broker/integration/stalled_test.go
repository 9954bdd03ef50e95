package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestStalledNode: one of three nodes whose disk hangs ends the connections of its clients, so that they go to another
// one; the others serve theirs.
func TestStalledNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		clients := map[string]*brokertest.Raw{}
		for id, n := range s.Nodes {
			clients[id] = n.Dial(t, "orders")
			defer clients[id].Close()
		}

		if _, ok := clients["n1"].Publish("orders", 0, "a record").(*protocol.Published); !ok {
			t.Fatal("not published")
		}

		time.Sleep(3 * time.Second)
		failpoint.Arm("raft.append", failpoint.Hang, 1)
		defer failpoint.Disarm()

		clients["n1"].Send(brokertest.PublishOf("orders", 1, "a record"))
		time.Sleep(8 * time.Second) // it ends itself after 10 s
		stalled := 0
		for id, n := range s.Nodes {
			away := !serves(clients[id])
			if n.Replica.Stalled() {
				stalled++
			}
			if away != n.Replica.Stalled() {
				t.Errorf("%s: its disk hangs: %v; its client was sent away: %v", id, n.Replica.Stalled(), away)
			}
		}

		if stalled != 1 {
			t.Errorf("the disks of %d nodes hang", stalled)
		}
	})
}

// serves says whether a connection still gets answers.
func serves(c *brokertest.Raw) bool {
	if _, err := c.Write(protocol.AppendFrame(nil, &protocol.WhoAmI{}, 99)); err != nil {
		return false
	}
	for {
		m, err := c.ReadFrame()
		if err != nil {
			return false
		}
		if _, ok := m.(*protocol.Identity); ok {
			return true
		}
	}
}
