package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// tickEvery is the interval of checks for silent connections, publish timeouts and old metadata.
const tickEvery = time.Second

// steadyAfter is how long a connection must last before the next pause is short again.
const steadyAfter = 5 * time.Second

// Client is one identity's connection to a broker, kept up until Close. It is safe
// for concurrent use; one per process is usually right.
//
// Locks are taken in this order: choosing, the mu of a stream or of the producer, then Client.mu or session.mu. Only
// choosing is held across I/O or a call into the program.
type Client struct {
	opts     Options
	log      *slog.Logger
	source   *identity.ClientSource
	servers  *serverList
	fences   fenceList
	producer *producer
	events   *eventQueue
	applied  sync.Map      // cluster id -> *atomic.Uint64: see appliedIn
	sessions atomic.Uint64 // number of the latest session
	hinted   chan struct{} // cap 1: wakes leaderLoop
	// one change of the producer's session at a time; taken before all other locks, and held while a session is drained
	choosing sync.Mutex

	stop context.CancelFunc // ends the loops
	wg   sync.WaitGroup     // the loops

	failuresMu sync.Mutex // taken after all other locks
	// Guarded by failuresMu. These are the failures that nobody has seen.
	failedRecords     failureSet
	failedHandlers    map[*failureSet]bool         // runs with a failed record; some may have ended
	strays            map[failureKind]strayFailure // the latest of each kind
	failedSettlements failureSet

	mu sync.Mutex
	// Guarded by mu.
	sess          *session      // nil while disconnected
	leaderSession *session      // a second one, to the leader, for publishing; nil = the producer shares sess
	same          string        // leader address that turned out to be the node of sess
	sameAs        uint64        // the number of sess at that time
	last          lastSession   // details of the latest session
	refused       error         // a permanent refusal; cleared by a connect
	lastErr       error         // why the latest attempt failed
	closed        bool          // Close was called
	changed       chan struct{} // closed and replaced when sess, refused or closed changes
	streams       map[uint64]stream
	lastStream    uint64
}

type lastSession struct {
	welcome protocol.Welcome
	state   tls.ConnectionState
}

// Dial connects to the first server that accepts the client. It tries every server
// once; retrying beyond that is the caller's choice. Once connected, the client
// reconnects automatically until Close.
//
// Errors: ErrOptions when the options or the files they name cannot be used,
// *TLSError when TLS fails, *RefusedError when the broker refuses the identity,
// *ConnectError when no broker can be reached.
func Dial(ctx context.Context, opts Options) (*Client, error) { return dial(ctx, opts, nil) }

// dial is Dial. first may be nil.
func dial(ctx context.Context, opts Options, first *firstRecord) (*Client, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}

	source, err := opts.openSource(ctx)
	if err != nil {
		return nil, err
	}

	c := newClient(opts, source)
	if opts.Renew {
		if err := c.renewBeforeDial(ctx); err != nil {
			return nil, withEnd(ctx, err)
		}
	}

	s, err := c.connect(ctx, first)
	if err != nil {
		return nil, withEnd(ctx, err)
	}
	if first != nil {
		c.producer.adopt(s, first)
	}

	c.run(s)
	return c, nil
}

func (o *Options) openSource(ctx context.Context) (*identity.ClientSource, error) {
	own := o.Identity()
	own.Sessions = true
	source, err := identity.OpenClientContext(ctx, own)
	if err != nil && o.Provider != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%v: no certificate yet; check its log: %w", o.Provider, ended(ctx))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	return source, nil
}

func newClient(opts Options, source *identity.ClientSource) *Client {
	c := &Client{
		opts: opts, log: cmp.Or(opts.Logger, slog.New(slog.DiscardHandler)), source: source,
		servers: &serverList{addrs: opts.Servers},
		events:  newEventQueue(opts.OnEvent),
		changed: make(chan struct{}),
		hinted:  make(chan struct{}, 1),
		streams: make(map[uint64]stream),
	}
	c.producer = newProducer(c)
	return c
}

// run starts the loops. Close stops them and waits for them.
//
//	connectLoop ── session ┬─ readLoop   answers, deliveries, events
//	            (one a time)└─ writeLoop  control frames, batches
//	leaderLoop     a second session, to the leader, for publishing
//	maintainLoop   keep-alive, publish timeouts
//	events.loop    OnEvent
//	source.Run     certificate files
//	renewLoop      Options.Renew
//	watchCA        Options.Renew
func (c *Client) run(s *session) {
	ctx, cancel := context.WithCancel(context.Background())
	c.stop = cancel
	c.attach(s)
	c.wg.Go(func() { c.connectLoop(ctx, s) })
	c.wg.Go(func() { c.leaderLoop(ctx) })
	c.wg.Go(func() { c.maintainLoop(ctx) })
	c.wg.Go(func() { c.events.loop(ctx) })
	c.wg.Go(func() { c.watchFiles(ctx) })
	if c.opts.Renew {
		c.wg.Go(func() { c.renewLoop(ctx) })
		c.wg.Go(func() { c.watchCA(ctx) })
	}
}

// connectLoop owns the session: it waits for its end and makes the next.
func (c *Client) connectLoop(ctx context.Context, s *session) {
	var wait backoff
	for s != nil {
		s = c.followCertificate(ctx, s)
		c.detach(s, s.waitOr(ctx))
		if s.useful.Load() || time.Since(s.born) > steadyAfter {
			wait.reset()
		}
		s = c.reconnect(ctx, &wait)
	}
}

// reconnect tries until it has a session, or returns nil when ctx ends. The pause grows until a connection has carried
// an ack or records.
func (c *Client) reconnect(ctx context.Context, wait *backoff) *session {
	rejoinBy := time.Now().Add(protocol.RejoinTime)
	next := func() time.Duration {
		if time.Now().Before(rejoinBy) && c.holdsRecords() {
			return backoffMin/2 + rand.N(rejoinPauseMax)
		}
		return wait.next()
	}

	pause := next()
	for sleep(ctx, pause) == nil {
		s, err := c.connect(ctx, nil)
		if err == nil {
			c.attach(s)
			return s
		}
		pause = next()
		c.connectFailed(err, pause)
	}

	return nil
}

// attach makes s the current session. Publishes and subscriptions continue over it.
func (c *Client) attach(s *session) {
	s.start()
	c.mu.Lock()
	c.sess = s
	c.refused = nil
	c.lastErr = nil
	c.last = lastSession{s.welcome, s.state}
	c.changedLocked()
	c.mu.Unlock()

	c.log.Info("connected", "server", s.server, "node", s.welcome.Node, "identity", s.welcome.Identity, "resumed",
		s.welcome.Resumed)
	c.events.put(&ConnectedEvent{Server: s.server, Node: s.welcome.Node, Resumed: s.welcome.Resumed})
	c.chooseSession()
	tick.Wake(c.hinted)
	for _, sub := range streamsOf[*Subscription](c) {
		sub.resume(s)
	}
	for _, k := range streamsOf[*Consumer](c) {
		k.attach()
	}
	for _, r := range streamsOf[*Responder](c) {
		r.attach(s)
	}
}

// detach takes the ended session out of use.
func (c *Client) detach(s *session, err error) {
	c.mu.Lock()
	c.sess, c.lastErr = nil, err
	closed := c.closed
	c.changedLocked()
	c.mu.Unlock()

	c.servers.lost(s.server, s.address)
	c.chooseSession()
	for _, k := range streamsOf[*Consumer](c) {
		k.lost(s)
	}

	if !closed {
		c.log.Warn("disconnected", "server", s.server, "error", err)
		c.events.put(&DisconnectedEvent{Server: s.server, Err: err})
	}
}

// connectFailed notes a failed attempt. A permanent refusal fails all waiting calls. Attempts continue, because the
// certificate files may be replaced.
func (c *Client) connectFailed(err error, retry time.Duration) {
	c.log.Warn("reconnect failed", "error", err, "retry", retry)
	c.events.put(&ConnectFailedEvent{Err: err, Retry: retry})

	c.mu.Lock()
	c.lastErr = err
	if !final(err) {
		c.mu.Unlock()
		return
	}

	c.refused = err
	c.changedLocked()
	c.mu.Unlock()

	c.producer.failAll(err)
	for _, st := range streamsOf[stream](c) {
		st.end(err)
	}
}

func (c *Client) changedLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// maintainLoop runs the periodic checks.
func (c *Client) maintainLoop(ctx context.Context) {
	for now := range tick.Every(ctx, min(tickEvery, c.opts.KeepAlive/2)) {
		c.mu.Lock()
		sessions := []*session{c.sess, c.leaderSession}
		lastErr := c.lastErr
		c.mu.Unlock()

		for _, s := range sessions {
			if s != nil {
				s.checkLiveness(now, c.opts.KeepAlive)
			}
		}

		c.producer.expire(now, lastErr)
		c.producer.refreshTopics(now)
	}
}

// watchFiles reloads the certificate files when they change. followCertificate then moves to the new one.
func (c *Client) watchFiles(ctx context.Context) {
	err := c.source.Run(ctx, func(err error) {
		if err != nil {
			c.log.Error("certificate files not reloaded, the old ones stay in use", "error", err)
			c.events.put(&ReloadFailedEvent{Err: err})
		}
	})
	if err != nil && ctx.Err() == nil {
		c.log.Error("certificate files are no longer watched", "error", err)
		c.events.put(&ReloadFailedEvent{Err: err})
	}
}

// onEvent handles an event of the connection.
func (c *Client) onEvent(m *protocol.Event) {
	switch m.Type {
	case protocol.EventExpiring:
		c.events.put(&ExpiringEvent{NotAfter: time.UnixMilli(int64(m.Value))})
	case protocol.EventClosing:
		c.events.put(&ClosingEvent{Reason: m.Text})
	case protocol.EventLeader:
		c.hint(m.Text)
		c.events.put(&LeaderEvent{Server: m.Text})
	case protocol.EventPolicy:
		c.events.put(&PolicyEvent{Version: m.Value})
	}
}

// session returns the session in use, waiting for one if there is none.
func (c *Client) session(ctx context.Context) (*session, error) {
	for {
		c.mu.Lock()
		s := c.sess
		changed := c.changed
		closed := c.closed
		refused := c.refused
		lastErr := c.lastErr
		c.mu.Unlock()

		switch {
		case closed:
			return nil, ErrClosed
		case ctx.Err() != nil:
			return nil, errors.Join(ended(ctx), lastErr)
		case s != nil:
			return s, nil
		case refused != nil:
			return nil, refused
		}

		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// connectError returns why there is no connection, as far as it is known.
func (c *Client) connectError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastErr
}

// identity returns the client's identity as the broker last reported it.
func (c *Client) identity() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last.welcome.Identity
}

// Limits are the sizes and counts that a broker accepts.
type Limits = protocol.Limits

// Welcome is what a broker has told the client when it connected.
type Welcome struct {
	Node, Cluster string    // their IDs
	Leader        string    // the leader's address for clients; "" = unknown
	Broker        string    // the version of its program
	Identity      string    // of the client, as the broker sees it
	Resumed       bool      // the TLS session was resumed
	Expires       time.Time // of the client's certificate; the broker then ends the connection
	Limits        Limits
	ReplacedBy    string // the cluster that has fenced this one; see Options.AcceptFenced
}

// Welcome describes the latest connection.
func (c *Client) Welcome() Welcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &c.last.welcome
	return Welcome{Node: w.Node, Cluster: w.Cluster, Leader: w.Leader, Broker: w.Broker, Identity: w.Identity,
		Resumed: w.Resumed, Expires: time.UnixMilli(w.ExpiresMs), Limits: w.Limits, ReplacedBy: w.ReplacedBy}
}

// ConnectionState returns the TLS state of the connection, and false when there is
// none at the moment (the state is then the one of the latest connection).
func (c *Client) ConnectionState() (tls.ConnectionState, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last.state, c.sess != nil
}

// Close publishes buffered records and waits for the answers until ctx ends. Then it closes subscriptions and
// connection, and waits for every goroutine of the client. Unanswered records end with ErrClosed, as
// *UnknownOutcomeError if they were sent. Close may be called more than once.
//
// Close returns an error if a record of PublishAsync or a settlement has failed, however long ago, and no call has
// returned that failure.
func (c *Client) Close(ctx context.Context) error {
	reportRecords := c.beginReport(&c.failedRecords)
	reportSettlements := c.beginReport(&c.failedSettlements)

	c.producer.refuseNew()
	err := c.producer.awaitOutcomes(ctx)

	c.mu.Lock()
	first := !c.closed
	c.closed = true
	if first {
		c.changedLocked()
	}
	c.mu.Unlock()

	c.producer.failAll(ErrClosed)
	for _, sub := range streamsOf[*Subscription](c) {
		sub.end(ErrClosed)
	}
	for _, k := range streamsOf[*Consumer](c) {
		err = errors.Join(err, k.closeWithin(ctx))
	}
	for _, r := range streamsOf[*Responder](c) {
		err = errors.Join(err, r.closeWithin(ctx))
	}
	c.stop()
	c.wg.Wait()

	if !first {
		err = nil
	}
	err = errors.Join(err, reportRecords(), reportSettlements())
	if err != nil {
		return fmt.Errorf("close: %w", err)
	}
	return nil
}
