package integration

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestStatusNamesALinkThatKeepsBreaking(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader := s.AwaitLeader()
		follower := s.Followers()[0]
		createJobs(t, leader, protocol.GroupSpec{}, make([]batch.Record, 1))
		leader.Replica.ServeLinks(protocol.PeerGroup, func(c *peer.Conn) {
			c.Write(protocol.AppendFrame(nil, &protocol.Pong{}, 0))
			time.Sleep(10 * time.Millisecond)
		})

		follower.Dial(t, "user").Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 1})
		time.Sleep(2 * time.Second)

		for _, m := range leader.Dial(t, "admin").Request(&protocol.ClusterStatus{}).(*protocol.Cluster).Members {
			if named := strings.Contains(m.BreakingLinks, "group link to "+leader.ID); named != (m.ID == follower.ID) {
				t.Errorf("%s reports %q, and the link of %s breaks", m.ID, m.BreakingLinks, follower.ID)
			}
		}
	})
}

// A responder fills the link between two nodes with replies, and then adds a pattern.
func TestLargeRepliesEndNoLink(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		there, here := s.Followers()[0], s.Followers()[1]
		responder, requester := there.Dial(t, "user"), here.Dial(t, "user")
		mustSucceed(t, responder, &protocol.Respond{Sub: 1, Pattern: "large", Window: 10})
		synctest.Wait()

		s.Peers.Hold(there.ID, here.ID)
		const requests = 5
		for range requests {
			requester.Send(&protocol.Request{Topic: "large", TimeoutMs: 5000, Record: recordOf("")})
			call := responder.Receive().(*protocol.Call)
			mustSucceed(t, responder, &protocol.Answer{Call: call.Call, Record: recordOf(strings.Repeat("x", 3<<20))})
			synctest.Wait()
		}
		mustSucceed(t, responder, &protocol.Respond{Sub: 2, Pattern: "new", Window: 1})
		s.Peers.Release(there.ID, here.ID)

		for range requests {
			if code := brokertest.Code(requester.Receive()); code != 0 && code != protocol.CodeOverloaded {
				t.Errorf("a request ended with %v", code)
			}
		}

		time.Sleep(time.Second)
		requester.Send(&protocol.Request{Topic: "new", TimeoutMs: 5000, Record: recordOf("")})
		if m := responder.Receive(); m.Kind() != protocol.KindCall {
			t.Errorf("got %#v, want the request for the new pattern", m)
		}
		wantIntactLinks(t, s)
	})
}
