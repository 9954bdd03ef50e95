package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

func init() { rpc.CallerOf = func(c any) rpc.Caller { return caller{c.(*Client)} } }

// caller implements rpc.Caller. It is a type of its own, so that Client does not show these methods.
type caller struct{ client *Client }

func (c caller) Call(ctx context.Context, op, resource string, r rpc.Repeat,
	m protocol.Message) (protocol.Message, error) {
	ctx, cancel := c.client.bounded(ctx)
	defer cancel()

	return c.client.callLoop(ctx, op, resource, r, m)
}

func (c caller) Session(ctx context.Context) (rpc.Session, error) {
	ctx, cancel := c.client.bounded(ctx)
	defer cancel()

	s, err := c.client.session(ctx)
	if err != nil {
		return nil, err
	}

	s.calls.Add(1)
	return pinnedSession{s}, nil
}

func (c caller) After(local bool) uint64 { return c.client.after(local) }

func (c caller) Signer() *identity.Signer { return c.client.source.Signer() }

// pinnedSession implements rpc.Session. It counts as a call in flight, which keeps the session open.
type pinnedSession struct{ session *session }

func (s pinnedSession) Welcome() *protocol.Welcome { return &s.session.welcome }

func (s pinnedSession) Ask(ctx context.Context, op string, m protocol.Message) (protocol.Message, error) {
	response, err := s.session.ask(ctx, m)
	if refusal, ok := response.(*protocol.Error); ok {
		return nil, translate(op, "", s.session.welcome.Identity, refusal)
	}
	return response, err
}

func (s pinnedSession) Send(m protocol.Message, done func(protocol.Message, error)) {
	s.session.send(m, done)
}

func (s pinnedSession) Release() { s.session.calls.Add(-1) }
