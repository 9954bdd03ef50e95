package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// frameBytesMax limits the frames of a broker, whatever it announces.
const frameBytesMax = 64 << 20

// connect returns a session with the first server that accepts the client. The session has not started. first is the
// record of DialPublish, or nil. For pause, see search.
func (c *Client) connect(ctx context.Context, first *firstRecord, pause func(int) time.Duration) (*session, error) {
	// A client that publishes tries the leader first, which saves forwarding its records.
	servers := c.servers.order(!c.opts.StayOnServer && c.producer.inUse())
	s, err := c.connectToAny(ctx, servers, c.opts.learned(), first, pause)
	if err != nil {
		return nil, err
	}

	c.servers.welcomed(s.server)
	c.noteLeader(s.welcome.Leader)
	return s, nil
}

// connectToAny searches the configured servers and the learned ones.
func (c *Client) connectToAny(ctx context.Context, servers []string, learned memberList, first *firstRecord,
	pause func(int) time.Duration) (*session, error) {
	discard := func(s *session) {
		if s != nil {
			s.conn.Close()
		}
	}

	var lastResort atomic.Pointer[session]
	try := func(ctx context.Context, a *attempt) (*session, error) {
		s, err := c.connectAt(ctx, a, first)
		if err == nil && isLastResort(s, first) {
			discard(lastResort.Swap(s))
			return nil, errFenced(s, s.welcome.ReplacedBy)
		}
		return s, err
	}

	lostServer, lostAddress := c.servers.lastLost()
	learned.Addresses = moveToEnd(learned.Addresses, lostServer)
	all := search[session]{opts: &c.opts, configured: servers, learned: learned, tryLast: lostAddress, try: try,
		discard: discard, pause: pause}
	s, err := all.run(ctx)

	fenced := lastResort.Load()
	if fenced != nil && !endsSearch(err) {
		return fenced, nil
	}
	discard(fenced)
	return s, err
}

// isLastResort reports whether the client should use s only if no other server accepts it. That holds for a fenced
// cluster, which another one has replaced, and which connectAt accepts only with AcceptFenced. But a connection that
// has carried the first record is kept, because its answer comes there.
func isLastResort(s *session, first *firstRecord) bool {
	carriedRecord := first != nil && !first.withheld
	return s.welcome.ReplacedBy != "" && !carriedRecord
}

// connectAt connects to one address of a server. If the broker refuses a new certificate, it tries the last one that
// has worked. Only the broker can tell which one works, because the clock of this machine may be the wrong one.
func (c *Client) connectAt(ctx context.Context, a *attempt, first *firstRecord) (*session, error) {
	newest := c.source.Snapshot()
	s, err := c.connectWith(ctx, newest, a, first)
	if !refusesCertificate(err) {
		return s, err
	}

	c.mu.Lock()
	previous := c.last.source
	c.mu.Unlock()
	if previous == nil || previous.Leaf().Equal(newest.Leaf()) {
		return nil, err
	}

	// Only the first connection carries a record, and this client has been connected before.
	s, previousErr := c.connectWith(ctx, newest.WithCertificateOf(previous), a, nil)
	if refusesCertificate(previousErr) {
		return nil, err
	}
	if previousErr == nil {
		c.log.Warn("the previous certificate stays in use, because the broker refuses the new one", "error", err)
	}
	return s, previousErr
}

// refusesCertificate reports whether a broker has found fault with the certificate itself. A revocation does not count:
// the client must not evade that with an older certificate.
func refusesCertificate(err error) bool {
	refused, ok := errors.AsType[*RefusedError](err)
	if ok {
		return refused.Code == protocol.CodeExpired || refused.Code == protocol.CodeIdentity
	}

	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" // a TLS alert
}

// connectWith makes one attempt with a snapshot of the files: network, TLS, HELLO, WELCOME. In TLS 1.3 the client's
// handshake succeeds before the broker has checked its certificate, so only WELCOME means success.
func (c *Client) connectWith(ctx context.Context, source *identity.ClientSource, a *attempt,
	first *firstRecord) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.DialTimeout)
	defer cancel()

	server := a.server
	raw, err := c.opts.dial(ctx, a)
	if err != nil {
		return nil, &ConnectError{Server: server, Err: err}
	}

	conn, err := source.Handshake(ctx, raw, c.opts.serverName(server))
	if err != nil {
		raw.Close()
		return nil, connectFailed(source.Explain, server, attemptError(ctx, err))
	}

	if first != nil {
		if err := a.takeTurn(ctx); err != nil {
			raw.Close()
			return nil, &ConnectError{Server: server, Err: err}
		}

		// The wrong cluster must not get the record. A learned address may belong to one. So may any server, if an earlier
		// attempt has learned that a cluster was replaced. DialPublish publishes a withheld record after connecting.
		if first.withheld || a.isLearned() || !c.fences.isEmpty() {
			first.withheld = true
			first = nil
		}
	}

	// Once the first record is sent, no other server can say what became of it. So the search may not cut this attempt
	// short.
	if first != nil {
		ctx, cancel = context.WithTimeout(first.dialing, c.opts.DialTimeout)
		defer cancel()
	}

	// Reads and writes take no context, so the end of ctx interrupts them with a deadline in the past.
	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	s, err := c.greet(conn, a, first)
	interrupted := !stop()
	if interrupted && err == nil {
		err = ctx.Err() // WELCOME came, but that deadline has made the connection unusable
	}

	if err != nil {
		raw.Close()
		err = connectFailed(source.Explain, server, attemptError(ctx, err))
		if first != nil {
			err = first.failed(err) // an unknown outcome, unless the broker has refused the client
		}
		return nil, err
	}

	s.source = source
	s.address = a.address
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

// greet sends HELLO, waits for WELCOME, and returns a session that has not started. If first is not nil, its PUBLISH
// leaves in the same write as HELLO.
func (c *Client) greet(conn *tls.Conn, a *attempt, first *firstRecord) (*session, error) {
	hello := protocol.Hello{Versions: format.Wire.Offer(), Client: c.opts.Name,
		Features: []string{protocol.FeatureZstd, protocol.FeatureZstdRuns, protocol.FeatureShortBatches, "progress"}}
	if c.opts.WithoutQuorum {
		hello.Features = append(hello.Features, "no_quorum")
	}
	if c.opts.Worker {
		hello.Features = append(hello.Features, protocol.FeatureWorker)
	}
	if !c.opts.DisableDiscovery {
		hello.Features = append(hello.Features, protocol.FeatureMembers)
	}

	var publishFrame []byte
	if first != nil {
		hello.Topic, publishFrame = first.topic, first.frame(c.producer.id)
	}

	_, writeErr := conn.Write(append(protocol.AppendFrame(nil, &hello, 0), publishFrame...))

	// Read even if that failed: the broker may have hung up, and its alert says why.
	in := &activityReader{Reader: conn}
	frames := protocol.NewFrameReader(in, frameBytesMax)
	welcome, err := readWelcome(frames, a.server)
	if err != nil {
		return nil, errors.Join(err, writeErr)
	}

	if err := a.checkCluster(welcome.Cluster); err != nil {
		return nil, err
	}

	s := newSession(c, a.server, conn, in, frames, welcome)
	return s, c.checkFences(s, c.opts.AcceptFenced && !a.isLearned())
}

func newSession(c *Client, addr string, conn *tls.Conn, in *activityReader, frames *protocol.FrameReader,
	w *protocol.Welcome) *session {
	now := time.Now()
	return &session{
		client: c, server: addr, conn: conn, state: conn.ConnectionState(), welcome: *w, frames: frames,
		created: now, in: in, liveness: liveness{heard: now}, number: c.sessions.Add(1),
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

		// The producer allocates a queue for each partition, so it does not trust any number.
		if m.Topic.Partitions > partitionsMax {
			return nil, fmt.Errorf("%w: a topic of %d partitions", rpc.ErrUnexpectedResponse, m.Topic.Partitions)
		}
		return m, nil
	case *protocol.Refused:
		return nil, &RefusedError{Server: addr, Code: m.Code, Text: m.Text, Identity: m.Identity,
			permanent: !m.Code.Known() && !m.Retry}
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
