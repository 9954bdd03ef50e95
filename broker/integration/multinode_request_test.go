package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// linkTime is how long nodes may take to hear of each other's responders.
const linkTime = time.Second

// TestSeveralRequest: a request through any node finds the responder on any other, and its answer comes back; the nodes
// hear of responders that come and go, even after a lost link.
func TestSeveralRequest(t *testing.T) {
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		for _, there := range ids {
			name := "prices." + there
			prices := s.Nodes[there].Dial(t, "prices")
			respond(t, prices, name, 10)
			time.Sleep(linkTime)
			for _, here := range ids {
				shop := s.Nodes[here].Dial(t, "shop")
				shop.Send(askFor(name, here))
				call := nextCall(t, prices)
				if call.Publisher != "spiffe://test.example/client/shop" ||
					string(call.Record) != string(recordOf(here)) {
					t.Errorf("%s to %s: %+v", here, there, call)
				}

				prices.Request(&protocol.Answer{Call: call.Call, Record: recordOf("from " + there)})
				if reply, ok := next(t, shop).(*protocol.Reply); !ok ||
					reply.Responder != "spiffe://test.example/client/prices" ||
					string(reply.Record) != string(recordOf("from "+there)) {
					t.Errorf("%s to %s: %+v", here, there, reply)
				}
			}

			prices.Close()
			time.Sleep(linkTime)
			for _, here := range ids {
				if code, _ := errorOf(t,
					s.Nodes[here].Dial(t, "shop").Request(askFor(name, here))); code != protocol.CodeNoResponders {
					t.Errorf("%s to %s, when it has gone: %v", here, there, code)
				}
			}
		}
	})
}

// TestSeveralRequestLocalFirst: responders on the same node are preferred until they are full.
func TestSeveralRequestLocalFirst(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		near, far := s.Nodes[ids[1]].Dial(t, "near"), s.Nodes[ids[2]].Dial(t, "far")
		respond(t, near, "prices", 2)
		respond(t, far, "prices", 1)
		time.Sleep(linkTime)
		shop := s.Nodes[ids[1]].Dial(t, "shop")
		for range 3 {
			shop.Send(askFor("prices", "tea"))
		}

		calls := []*protocol.Call{nextCall(t, near), nextCall(t, near)}
		nextCall(t, far)
		if code, outcome := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeOverloaded ||
			outcome != protocol.OutcomeRejected {
			t.Errorf("all are busy: %v, %v", code, outcome)
		}

		for _, c := range calls {
			near.Request(&protocol.Answer{Call: c.Call, Record: recordOf("")})
			if m := next(t, shop); m.Kind() != protocol.KindReply {
				t.Errorf("%#v", m)
			}
		}
	})
}

// TestSeveralRequestNodeDies: the node of a responder dies with a request. The requester learns that the outcome is
// unknown; the next request goes to a responder elsewhere, and the node that comes back is found again.
func TestSeveralRequestNodeDies(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		for _, dies := range []string{ids[0], ids[2]} { // who leads is irrelevant
			shop, prices := s.Nodes[ids[1]].Dial(t, "shop"), s.Nodes[dies].Dial(t, "prices")
			respond(t, prices, "prices", 10)
			time.Sleep(linkTime)
			shop.Send(askFor("prices", "tea"))
			nextCall(t, prices)
			s.Kill(dies)
			if code, outcome := errorOf(t, next(t, shop)); code != protocol.CodeUnknownOutcome ||
				outcome != protocol.OutcomeUnknown {
				t.Errorf("%v, %v", code, outcome)
			}

			if code, _ := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeNoResponders {
				t.Errorf("%v", code)
			}

			s.Start(dies)
			again := s.Nodes[dies].Dial(t, "prices")
			respond(t, again, "prices", 10)
			time.Sleep(linkTime)
			shop.Send(askFor("prices", "more tea"))
			again.Request(&protocol.Answer{Call: nextCall(t, again).Call, Record: recordOf("")})
			if m := next(t, shop); m.Kind() != protocol.KindReply {
				t.Errorf("%#v", m)
			}

			again.Close()
			time.Sleep(linkTime)
		}
	})
}

// TestSeveralRequestCutOff: the responder's node goes silent without closing the link. The requester gets an error by
// its timeout at the latest. Then the node is dropped and gets no more requests.
func TestSeveralRequestCutOff(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		shop, prices := s.Nodes[ids[0]].Dial(t, "shop"), s.Nodes[ids[2]].Dial(t, "prices")
		respond(t, prices, "prices", 10)
		time.Sleep(linkTime)
		s.Peers.Hold(ids[0], ids[2])
		s.Peers.Hold(ids[2], ids[0])
		m := askFor("prices", "tea")
		m.TimeoutMs = 3_000
		began := time.Now()
		if code, outcome := errorOf(t, shop.Request(m)); code != protocol.CodeTimeout ||
			outcome != protocol.OutcomeUnknown || time.Since(began) != 3*time.Second {
			t.Errorf("%v, %v after %v", code, outcome, time.Since(began))
		}

		if code, outcome := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeUnknownOutcome ||
			outcome != protocol.OutcomeUnknown || time.Since(began) > 16*time.Second {
			t.Errorf("%v, %v after %v", code, outcome, time.Since(began))
		}
		if code, _ := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeNoResponders {
			t.Errorf("%v", code)
		}
	})
}

// TestSeveralRequestsAtOnce: a hundred requests at once to three responders on three nodes: each is answered once, with
// its own answer.
func TestSeveralRequestsAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		const requests = 100
		for id, n := range s.Nodes {
			r := n.Dial(t, "prices-"+id)
			respond(t, r, "prices", 40) // so that the one on the same node cannot have all
			go func() {
				for {
					m, err := r.ReadFrame()
					if err != nil {
						return
					}
					if c, ok := m.(*protocol.Call); ok {
						r.Send(&protocol.Answer{Call: c.Call, Record: append([]byte(nil), c.Record...)})
					}
				}
			}()
		}

		time.Sleep(linkTime)
		for id, n := range s.Nodes {
			shop := n.Dial(t, "shop")
			asked := map[uint64]string{}
			for i := range requests {
				body := fmt.Sprint(id, i)
				asked[shop.Send(askFor("prices", body))] = body
			}

			for len(asked) > 0 {
				id, m := shop.ReceiveID()
				if m.Kind() == protocol.KindEvent {
					continue
				}
				reply, ok := m.(*protocol.Reply)
				if body, there := asked[id]; !ok || !there || string(reply.Record) != string(recordOf(body)) {
					t.Fatalf("request %d, %q: %+v", id, body, m)
				}
				delete(asked, id)
			}
		}
	})
}

// TestLostRightStopsRequestsOnALaggingNode: a lagging node passes on a request from a client that has lost its right.
// The responder's node has the new policy, so the responder gets nothing.
//
// Catalogue: A-06.
func TestLostRightStopsRequestsOnALaggingNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		prices, shop := s.Nodes[ids[0]].Dial(t, "prices"), s.Nodes[ids[2]].Dial(t, "shop")
		respond(t, prices, "prices", 10)
		time.Sleep(linkTime)
		for _, id := range ids {
			s.Peers.Hold(id, ids[2])
		}

		admin := s.Nodes[ids[0]].Dial(t, "admin")
		if m := admin.Request(&protocol.PolicyApply{Expect: 1, Document: fmt.Appendf(nil, denyPolicy, "shop", "publish",
			"prices")}); m.Kind() != protocol.KindPolicy {
			t.Fatalf("%#v", m)
		}

		time.AfterFunc(2*time.Second, func() {
			for _, id := range ids {
				s.Peers.Release(id, ids[2])
			}
		})

		if code, outcome := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeStale ||
			outcome != protocol.OutcomeRejected {
			t.Errorf("%v, %v", code, outcome)
		}
		if m := prices.Request(&protocol.Ping{}); m.Kind() != protocol.KindPong {
			t.Errorf("the responder got %#v", m)
		}
	})
}

// TestRevokedResponderIsCutOff: a responder whose certificate is revoked through any node is cut off at once; its
// requester, on another node, learns that the outcome is unknown, and it gets no more requests.
//
// Catalogue: T-06.
func TestRevokedResponderIsCutOff(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		cert := s.PKI.Client("prices")
		prices, shop := s.Nodes[ids[1]].Connect(t, cert), s.Nodes[ids[2]].Dial(t, "shop")
		prices.Hello()
		respond(t, prices, "prices", 10)
		time.Sleep(linkTime)
		shop.Send(askFor("prices", "tea"))
		nextCall(t, prices)
		began := time.Now()
		if m := s.Nodes[ids[0]].Dial(t, "admin").Request(&protocol.Revoke{
			Entry: protocol.Revocation{
				Identity: cert.ID}}); m.Kind() != protocol.KindRevoked {
			t.Fatalf("%#v", m)
		}

		if code, outcome := errorOf(t, next(t, shop)); code != protocol.CodeUnknownOutcome ||
			outcome != protocol.OutcomeUnknown || time.Since(began) > closesWithin {
			t.Errorf("%v, %v after %v", code, outcome, time.Since(began))
		}

		time.Sleep(linkTime)
		if code, _ := errorOf(t, shop.Request(askFor("prices", "tea"))); code != protocol.CodeNoResponders {
			t.Errorf("%v", code)
		}
	})
}
