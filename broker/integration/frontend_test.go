package integration

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// frontEnd is the smallest front end: it has no connection, no frames and no rules.
type frontEnd struct {
	session.Output // only Push is used
	answers        chan protocol.Message
}

func (f frontEnd) Push(m protocol.Message, _ uint64) { f.answers <- m }

// A front end that only passes messages on gets rights, revocation and the audit log from the session.
func TestFrontEndOnlyTranslates(t *testing.T) {
	suite.Need(t, suite.Check)
	n, auditLines := startAudited(t, brokertest.PolicyFor("web", "manage", "mine"))
	n.Dial(t, "web") // for a verified peer
	peer := sessionNode(n.Broker).Callers()[0].Peer
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	front := frontEnd{answers: make(chan protocol.Message, 1)}
	transport := session.Transport{RemoteAddr: "front", Output: front, End: func(e *apierror.Error) { cancel(e) }}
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

	entry := protocol.Revocation{Identity: string(peer.Principal)}
	n.Dial(t, "admin").Request(&protocol.Revoke{Entry: entry})
	if fail := apierror.As(context.Cause(ctx)); fail == nil || fail.Code() != protocol.CodeRevoked {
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

// A front end may take a while to close a connection. Further revocations meanwhile do not log its end again.
func TestRefusedSessionIsLoggedOnce(t *testing.T) {
	var log logBuffer
	n := brokertest.Start(t, brokertest.Options{Logger: log.logger()})
	n.Dial(t, "web") // for a verified peer
	peer := sessionNode(n.Broker).Callers()[0].Peer
	s, fail := n.Broker.Connect(t.Context(), peer,
		session.Transport{RemoteAddr: "slow", Output: frontEnd{}, End: func(*apierror.Error) {}})
	if fail != nil {
		t.Fatal(fail)
	}
	defer s.Caller().Lifetime.Disconnect()

	n.Dial(t, "admin").Request(&protocol.Revoke{
		Entry: protocol.Revocation{Identity: string(peer.Principal)}})
	sessionNode(n.Broker).Recheck()
	if lines := strings.Count(log.String(), `"remote":"slow"`); lines != 1 {
		t.Errorf("%d lines for one connection:\n%s", lines, log.String())
	}
}

// Another front end shares the budgets of an identity with the native protocol.
func TestFrontEndsShareLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		native := n.Dial(t, "web")
		node := sessionNode(n.Broker)
		s, fail := n.Broker.Connect(t.Context(), node.Callers()[0].Peer, session.Transport{Output: frontEnd{}})
		if fail != nil {
			t.Fatal(fail)
		}
		c, began := s.Caller(), time.Now()
		defer c.Lifetime.Disconnect()
		if _, err := c.Input.Reserve(node.Limits.InFlightBytes); err != nil {
			t.Fatal(err)
		}
		const held = 500 * time.Millisecond
		time.AfterFunc(held, c.Input.Release)
		m := native.Publish("t", 0, strings.Repeat("x", 512<<10))
		if m.Kind() != protocol.KindPublished || time.Since(began) < held {
			t.Errorf("a large frame was answered with %v after %v", m.Kind(), time.Since(began))
		}

		unread, began := 2*node.Limits.InFlightBytes, time.Now()
		c.Account.Unsent.Add(unread)
		time.AfterFunc(held, func() { c.Account.Unsent.Sent(unread) })
		if err := c.Input.AwaitRoom(); err != nil || time.Since(began) != held {
			t.Errorf("waited for unread bytes for %v: %v", time.Since(began), err)
		}
	})
}
