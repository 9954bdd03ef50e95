package broker_test

import (
	"context"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/brokertest"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// frontEnd is the smallest front end: it has no connection, no frames and no rules.
type frontEnd struct {
	session.Output // only Push is used
	answers        chan protocol.Message
}

func (f frontEnd) Push(m protocol.Message, _ uint64) { f.answers <- m }

// A front end that only passes messages on gets rights, revocation and the audit log from the session.
func TestFrontEndOnlyTranslates(t *testing.T) {
	n, auditLines := startAudited(t, brokertest.PolicyFor("web", "manage", "mine"))
	n.Dial(t, "web") // for a verified peer
	peer := broker.Node(n.Broker).Callers()[0].Peer
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	front := frontEnd{answers: make(chan protocol.Message, 1)}
	transport := session.Transport{RemoteAddr: "front", Output: front, End: func(e *request.Error) { cancel(e) }}
	s, fail := n.Broker.Connect(ctx, peer, transport)
	if fail != nil {
		t.Fatal(fail)
	}
	if fail := s.Caller().Lifetime.Admit(ctx, "test", false); fail != nil {
		t.Fatal(fail)
	}
	s.Caller().Lifetime.Begin()
	expect := func(m protocol.Message, want protocol.Code) {
		t.Helper()
		if err := s.Handle(1, m); err != nil {
			t.Fatal(err)
		}
		if got := <-front.answers; brokertest.Code(got) != want {
			t.Errorf("%v: got %#v, want code %v", m.Kind(), got, want)
		}
	}
	expect(&protocol.TopicCreate{Name: "mine"}, 0)
	expect(brokertest.PublishOf("mine", 0, "x"), protocol.CodeDenied)
	expect(&protocol.PolicyGet{}, protocol.CodeDenied)

	entry := protocol.Revocation{What: protocol.RevokeIdentity, Value: string(peer.Principal)}
	n.Dial(t, "admin").Request(&protocol.Revoke{Entry: entry})
	if fail := request.As(context.Cause(ctx)); fail == nil || fail.Code != protocol.CodeRevoked {
		t.Fatalf("after the revocation the session has ended with %v", fail)
	}
	s.Finish(func() session.Traffic { return session.Traffic{} })
	s.Caller().Lifetime.Disconnect()
	if _, fail := n.Broker.Connect(t.Context(), peer, transport); fail == nil {
		t.Error("a revoked peer got a new session")
	}

	var events []string
	for _, l := range auditLines() {
		if l.Remote == "front" {
			events = append(events, l.Event)
		}
	}
	if want := []string{"connect", "change", "denied", "denied", "disconnect"}; !slices.Equal(events, want) {
		t.Errorf("the audit log has %v, want %v", events, want)
	}
}
