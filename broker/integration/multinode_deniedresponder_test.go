package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestDeniedResponderOnAnotherNodeHarmsNoRequest(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		s.Nodes["n1"].SetPolicy(t, strings.Replace(brokertest.Policy, "bindings:", `bindings:
  - {identity: spiffe://test.example/client/denied, deny: [{verbs: [consume], topics: [t.secret]}]}`, 1))
		time.Sleep(linkTime)

		denied := s.Nodes["n2"].Dial(t, "denied")
		respond(t, denied, "t.>", 10)
		shop := s.Nodes["n1"].Dial(t, "shop")

		wantNoResponders := func() {
			t.Helper()
			time.Sleep(linkTime)
			if code, _ := errorOf(t, shop.Request(askFor("t.secret", "x"))); code != protocol.CodeNoResponders {
				t.Errorf("with only the denied responder: got %v, want no_responders", code)
			}
		}
		wantReplies := func(name string, responder *brokertest.Raw) {
			t.Helper()
			time.Sleep(linkTime)
			for range 4 {
				shop.Send(askFor(name, "x"))
				responder.Request(&protocol.Answer{Call: nextCall(t, responder).Call, Record: recordOf("")})
				if m := next(t, shop); m.Kind() != protocol.KindReply {
					t.Fatalf("%s: got %+v, want a reply", name, m)
				}
			}
		}

		wantNoResponders()
		wantReplies("t.open", denied)
		if t.Failed() {
			return
		}

		for _, id := range []string{"n3", "n2"} {
			allowed := s.Nodes[id].Dial(t, "allowed")
			respond(t, allowed, "t.>", 10)
			wantReplies("t.secret", allowed)
			allowed.Close()
			wantNoResponders()
		}

		// A new link learns of the responders that are there already.
		s.Stop("n1")
		s.Start("n1")
		shop = s.Nodes["n1"].Dial(t, "shop")
		wantNoResponders()
		wantReplies("t.open", denied)

		s.Nodes["n1"].SetPolicy(t, brokertest.Policy)
		wantReplies("t.secret", denied)
	})
}
