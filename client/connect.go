package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// frameBytesMax limits the frames of a broker, whatever it announces.
const frameBytesMax = 64 << 20

// connect tries each server once and returns the first session. first may be nil.
func (c *Client) connect(ctx context.Context, first *firstRecord) (*session, error) {
	var errs []error
	servers := c.servers.order(!c.opts.StayOnServer && c.producer.inUse())
	for i, fenced := 0, 0; i < len(servers); i++ { // fenced servers come once more, at the end
		addr := servers[i]
		attempt, cancel := share(ctx, len(servers)-i)
		s, err := c.connectTo(attempt, addr, first)
		cancel()
		if err == nil && s.welcome.ReplacedBy != "" && first == nil && i < len(servers)-1-fenced {
			s.conn.Close()
			servers = append(servers, addr)
			fenced++
			continue
		}

		if err == nil {
			c.servers.welcomed(addr)
			c.hint(s.welcome.Leader)
			return s, nil
		}

		if _, unknown := errors.AsType[*UnknownOutcomeError](err); unknown {
			return nil, err
		}

		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}

	return nil, joinErrors(errs)
}

// shareMin is the minimum time for one attempt, if the deadline allows it.
const shareMin = 2 * time.Second

// share divides the time until the deadline of ctx among n servers, so that one that accepts connections and stays
// silent does not use up the time of the others.
func share(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, max(time.Until(end)/time.Duration(n), shareMin))
}

// connectTo tries each address of a server.
func (c *Client) connectTo(ctx context.Context, addr string, first *firstRecord) (*session, error) {
	return tryAddresses(ctx, &c.opts, addr, c.servers.lostAddress(),
		func(ctx context.Context, address string) (*session, error) {
			return c.connectAt(ctx, addr, address, first)
		})
}

// connectAt makes one attempt: network, TLS, HELLO, WELCOME. In TLS 1.3 the client's handshake succeeds before the
// broker has checked its certificate, so only WELCOME means success.
func (c *Client) connectAt(ctx context.Context, addr, address string, first *firstRecord) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.DialTimeout)
	defer cancel()

	raw, err := c.opts.dial(ctx, address)
	if err != nil {
		return nil, &ConnectError{Server: addr, Err: err}
	}

	leaf := c.source.Leaf()
	conn, err := c.source.Handshake(ctx, raw, c.opts.serverName(addr))
	if err != nil {
		raw.Close()
		return nil, connectFailed(c.source.Explain, addr, attemptError(ctx, err))
	}
	if first != nil { // only this server can tell what becomes of the record, so it also gets the time of the others
		ctx, cancel = context.WithTimeout(first.dialing, c.opts.DialTimeout)
		defer cancel()
	}

	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	s, err := c.greet(conn, addr, first)
	if !stop() && err == nil {
		err = context.Cause(ctx) // the connection's deadline is no longer usable
	}

	if err != nil {
		raw.Close()
		err = connectFailed(c.source.Explain, addr, attemptError(ctx, err))
		if first != nil {
			err = first.failed(err)
		}
		return nil, err
	}

	s.leaf, s.address = leaf, address
	return s, nil
}

// attemptError prefers a timeout to the I/O error that the end of ctx caused.
func attemptError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() == nil:
		return err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%w before WELCOME: %w", ErrTimeout, ctx.Err())
	}
	return ctx.Err()
}

// greet sends HELLO, with first unless that is nil, and waits for WELCOME.
func (c *Client) greet(conn *tls.Conn, addr string, first *firstRecord) (*session, error) {
	hello := protocol.Hello{Versions: format.Wire.Offer(), Client: c.opts.Name,
		Features: []string{protocol.FeatureZstd, protocol.FeatureShortBatches}}
	if c.opts.WithoutQuorum {
		hello.Features = append(hello.Features, "no_quorum")
	}

	var behind []byte
	if first != nil {
		hello.Topic, behind = first.topic, first.frame(c.producer.id)
	}

	_, writeErr := conn.Write(append(protocol.AppendFrame(nil, &hello, 0), behind...))

	// Read even if that failed: the broker may have hung up, and its alert says why.
	in := &activityReader{Reader: conn}
	frames := protocol.NewFrameReader(in, frameBytesMax)
	welcome, err := readWelcome(frames, addr)
	if err != nil {
		return nil, errors.Join(err, writeErr)
	}

	s := newSession(c, addr, conn, in, frames, welcome)
	return s, c.checkFences(s)
}

func newSession(c *Client, addr string, conn *tls.Conn, in *activityReader, frames *protocol.FrameReader,
	w *protocol.Welcome) *session {
	now := time.Now()
	return &session{
		client: c, server: addr, conn: conn, state: conn.ConnectionState(), welcome: *w, frames: frames,
		born: now, in: in, liveness: liveness{heard: now}, number: c.sessions.Add(1),
		wake: make(chan struct{}, 1), done: make(chan struct{}),
		pending: make(map[uint64]func(protocol.Message, error)),
		streams: make(map[uint64]stream),
		pubs:    make(map[uint64][]*pubBatch),
	}
}

// readWelcome waits for the broker's acceptance or refusal.
func readWelcome(frames *protocol.FrameReader, addr string) (*protocol.Welcome, error) {
	body, err := frames.Next()
	if err != nil {
		return nil, fmt.Errorf("before WELCOME: %w", err)
	}

	_, m, err := protocol.Decode(body)
	if err != nil {
		return nil, err
	}

	switch m := m.(type) {
	case *protocol.Welcome:
		if format.Wire.Choose(m.Version) == 0 {
			return nil, &RefusedError{Server: addr, Code: protocol.CodeUnsupported, Identity: m.Identity,
				Text: fmt.Sprintf("the broker chose protocol version %d, this client speaks %d; upgrade the older of the two",
					m.Version, protocol.Version)}
		}
		if m.Topic.Partitions > partitionsMax {
			return nil, fmt.Errorf("%w: a topic of %d partitions", errUnwelcome, m.Topic.Partitions)
		}
		return m, nil
	case *protocol.Refused:
		return nil, &RefusedError{Server: addr, Code: m.Code, Text: m.Text, Identity: m.Identity,
			forGood: !m.Code.Known() && !m.Retry}
	}

	return nil, fmt.Errorf("the first frame is a %v, not WELCOME; is this a Waxwing client port?", m.Kind())
}

func (o *Options) serverName(addr string) string {
	if o.ServerName != "" {
		return o.ServerName
	}
	host, _, _ := net.SplitHostPort(addr) // checked in withDefaults
	return host
}
