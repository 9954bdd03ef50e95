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

// steadyAfter is how long a connection must last to reset the backoff of reconnects.
const steadyAfter = 5 * time.Second

// Client is one identity's connection to a broker, kept up until Close. It is safe
// for concurrent use; one per process is usually right. Clients of one process with the same certificate, key, roots
// and trust domain resume each other's TLS sessions, also after Close.
type Client struct {
	// Locks are taken in this order: choosing, the mu of a stream or of the producer, then Client.mu or session.mu. Only
	// choosing is held across I/O or a call into the program.

	opts           Options
	log            *slog.Logger
	source         *identity.ClientSource
	servers        *serverList
	fences         fenceList
	producer       *producer
	events         *eventQueue
	applied        sync.Map      // maps a cluster ID to an *atomic.Uint64; see appliedIn
	sessions       atomic.Uint64 // the number of the latest session
	wakeLeaderLoop chan struct{} // capacity 1

	// choosing allows one change of the producer's session at a time. It is held while the old session drains.
	choosing sync.Mutex

	stop context.CancelFunc // ends the goroutines that run has started
	wg   sync.WaitGroup     // waits for them

	failedRecords, failedSettlements unreadFailures

	mu sync.Mutex
	// Guarded by mu.
	sess          *session      // nil while disconnected
	leaderSession *session      // a second session, for publishing at the leader; nil if sess publishes
	leaderAlias   string        // an address of the leader that turned out to reach the node of sess
	aliasSession  uint64        // leaderAlias holds only while sess has this number
	last          lastSession   // details of the latest session
	refused       error         // a permanent refusal, until the next successful connect
	lastErr       error         // why the latest connection or attempt failed
	closed        bool          // Close was called
	changed       chan struct{} // closed and replaced when sess, refused or closed changes
	streams       map[uint64]stream
	lastStream    uint64 // the ID of the newest stream
}

type lastSession struct {
	server  string
	welcome protocol.Welcome
	state   tls.ConnectionState
	source  *identity.ClientSource
}

// Dial connects to the first server that accepts the client. It tries every server
// once; retrying beyond that is the caller's choice. Once connected, the client
// reconnects automatically until Close.
//
// Errors: ErrOptions when the options or the files they name cannot be used,
// *TLSError when TLS fails, *RefusedError when the broker refuses the identity,
// *ConnectError when no broker can be reached.
func Dial(ctx context.Context, opts Options) (*Client, error) { return dial(ctx, opts, nil) }

// dial implements Dial and DialPublish. first is the record to send together with HELLO, or nil.
func dial(ctx context.Context, opts Options, first *firstRecord) (*Client, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}

	if opts.TokenFile != "" {
		return newTokenProvider(opts).dial(ctx, first)
	}
	return dialAs(ctx, opts, opts.Identity(), first)
}

// dialAs connects with checked options and the given credentials.
func dialAs(ctx context.Context, opts Options, own identity.ClientOptions, first *firstRecord) (*Client, error) {
	source, err := openSource(ctx, own)
	if err != nil {
		return nil, err
	}

	c := newClient(opts, source)
	if opts.Renew {
		if err := c.renewBeforeDial(ctx); err != nil {
			return nil, withContextError(ctx, err)
		}
	}

	s, err := c.connect(ctx, first, nil)
	if err != nil {
		return nil, withContextError(ctx, err)
	}

	// The producer must know of the first record before readLoop starts and reads its answer.
	if first != nil && !first.withheld {
		c.producer.adopt(s, first)
	}

	c.run(s)
	return c, nil
}

// openSource loads the client's certificate, key and roots. With a Provider it waits for the first certificate.
func openSource(ctx context.Context, own identity.ClientOptions) (*identity.ClientSource, error) {
	own.Sessions = true
	source, err := identity.OpenClientContext(ctx, own)
	if err != nil && own.Provider != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%v: no certificate yet; check its log: %w", own.Provider, contextError(ctx))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	return source, nil
}

func newClient(opts Options, source *identity.ClientSource) *Client {
	c := &Client{
		opts: opts, log: cmp.Or(opts.Logger, defaultLogger()), source: source,
		servers:        &serverList{addrs: opts.Servers},
		events:         newEventQueue(opts.OnEvent),
		changed:        make(chan struct{}),
		wakeLeaderLoop: make(chan struct{}, 1),
		streams:        make(map[uint64]stream),
	}
	c.producer = newProducer(c)
	return c
}

// run starts the loops. Close stops them and waits for them.
//
//	connectLoop ── session ┬─ readLoop   answers, deliveries, events
//	            (one a time)└─ writeLoop  control frames, batches
//	leaderLoop     a second session, to the leader, for publishing
//	maintainLoop   keep-alive, publish timeouts, warnings
//	events.loop    OnEvent
//	source.Run     certificate files, Options.Provider or Options.TokenFile
//	renewLoop      Options.Renew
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
	}
}

// connectLoop owns the client's main session. Whenever that ends, it reconnects, until ctx ends.
func (c *Client) connectLoop(ctx context.Context, s *session) {
	var wait backoff
	for s != nil {
		stopLooking := func() {}
		if fenced := s; fenced.welcome.ReplacedBy != "" {
			stopLooking = tick.Start(ctx, func(ctx context.Context) { c.leaveFenced(ctx, fenced) })
		}

		s = c.followCertificate(ctx, s)
		err := s.wait(ctx)
		stopLooking()
		c.detach(s, err)

		// A successful connect alone does not reset the backoff. Otherwise the client would hammer a broker that accepts
		// connections and drops them at once.
		if s.useful.Load() || time.Since(s.created) > steadyAfter {
			wait.reset()
		}
		s = c.reconnect(ctx, &wait)
	}
}

// reconnect tries to connect, with growing pauses, until it has a session. It returns nil when ctx ends.
func (c *Client) reconnect(ctx context.Context, wait *backoff) *session {
	// A group member keeps its records only if it is back within RejoinTime, so until then the pauses stay short.
	rejoinBy := time.Now().Add(protocol.RejoinTime)
	next := func(wait *backoff) time.Duration {
		if time.Now().Before(rejoinBy) && c.holdsRecords() {
			return backoffMin/2 + rand.N(rejoinPauseMax)
		}
		return wait.next()
	}

	// While one server is silent, those that have failed are tried again at the same pace.
	meanwhile := func(retries int) time.Duration { return next(&backoff{attempt: wait.attempt + retries}) }

	pause := next(wait)
	for sleep(ctx, pause) == nil {
		// watchFiles reports bad files, but may not have seen the latest change yet.
		_ = c.source.Reload()

		s, err := c.connect(ctx, nil, meanwhile)
		if err == nil {
			c.attach(s)
			return s
		}
		pause = next(wait)
		c.connectFailed(err, pause)
	}

	return nil
}

// attach makes s the main session. The producer, subscriptions, consumers and responders continue over it.
func (c *Client) attach(s *session) {
	s.start()
	c.mu.Lock()
	c.sess = s
	c.refused = nil
	c.lastErr = nil
	c.last = lastSession{s.server, s.welcome, s.state, s.source}
	leader := c.leaderSession
	c.changedLocked()
	c.mu.Unlock()

	// After a failover, records must not keep going to the leader of the old cluster.
	if leader != nil && leader.welcome.Cluster != s.welcome.Cluster {
		c.leaveLeader()
	}

	c.log.Info("connected", "server", s.server, "node", s.welcome.Node, "identity", s.welcome.Identity, "resumed",
		s.welcome.Resumed)
	c.events.put(&ConnectedEvent{Server: s.server, Node: s.welcome.Node, Resumed: s.welcome.Resumed})

	c.chooseSession()
	tick.Wake(c.wakeLeaderLoop)

	// The broker keeps streams per connection, so each one has to be opened again.
	for _, sub := range streamsOf[*Subscription](c) {
		sub.resume(s)
	}
	for _, consumer := range streamsOf[*Consumer](c) {
		consumer.attach()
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
	for _, consumer := range streamsOf[*Consumer](c) {
		consumer.onSessionLost(s)
	}

	if !closed {
		c.log.Info("disconnected", "server", s.server, "error", err)
		c.events.put(&DisconnectedEvent{Server: s.server, Err: err})
	}
}

// connectFailed notes a failed attempt. A permanent refusal fails all waiting calls. Attempts continue, because the
// certificate files may be replaced.
func (c *Client) connectFailed(err error, retry time.Duration) {
	c.log.Info("reconnect failed", "error", err, "retry", retry)
	c.events.put(&ConnectFailedEvent{Err: err, Retry: retry})

	c.mu.Lock()
	c.lastErr = err
	if !isPermanent(err) {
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
	var disconnected outage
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

		if lastErr != nil {
			disconnected.lasts(c.log, now, lastErr)
		} else {
			disconnected.end(c.log, now)
		}

		c.producer.expire(now, lastErr)
		c.producer.refreshTopics(now)
		c.failedRecords.logNews(c.log, now)
		c.failedSettlements.logNews(c.log, now)
	}
}

// watchFiles reloads the certificate files when they change. followCertificate then moves to the new one.
func (c *Client) watchFiles(ctx context.Context) {
	err := c.source.Run(ctx, func(err error) {
		switch {
		case err == nil:
		case c.opts.TokenFile != "":
			c.tokenFailed(err)
		default:
			c.log.Error("certificate files not reloaded, the old ones stay in use", "error", err)
			c.events.put(&ReloadFailedEvent{Err: err})
		}
	})
	if err != nil && ctx.Err() == nil {
		c.log.Error("certificate files are no longer watched; restart the program when they change", "error", err)
		c.events.put(&ReloadFailedEvent{Err: err})
	}
}

// tokenFailed reports a failure of Options.TokenFile that has left the client with a certificate.
func (c *Client) tokenFailed(err error) {
	c.log.Warn("the certificate or its roots may become outdated; trying again", "error", err)
	c.events.put(&RenewFailedEvent{Err: err})
}

// onEvent handles an event of the connection.
func (c *Client) onEvent(m *protocol.Event) {
	switch m.Type {
	case protocol.EventExpiring:
		c.events.put(&ExpiringEvent{NotAfter: time.UnixMilli(int64(m.Value))})
	case protocol.EventClosing:
		c.events.put(&ClosingEvent{Reason: m.Text})
	case protocol.EventLeader:
		c.noteLeader(m.Text)
		c.events.put(&LeaderEvent{Server: m.Text})
	case protocol.EventPolicy:
		c.events.put(&PolicyEvent{Version: m.Value})
	}
}

// session returns the main session. While there is none it waits, until ctx ends, the client is closed, or a broker
// refuses it permanently.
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
			return nil, errors.Join(contextError(ctx), lastErr) // lastErr tells the caller why there was no connection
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
//
// For its fields, see [protocol.Limits].
type Limits = protocol.Limits

// Welcome is what a broker has told the client when it connected.
type Welcome struct {
	Server        string    // one of Options.Servers, with its port, or an address that the client has learned
	Node, Cluster string    // the IDs of the node and of its cluster
	Leader        string    // the leader's address for clients; empty if it is unknown
	Broker        string    // the broker's software version
	Identity      string    // the client's identity, as the broker sees it
	Resumed       bool      // the TLS session was resumed
	Expires       time.Time // when the client's certificate expires; the broker then ends the connection
	Limits        Limits
	ReplacedBy    string // the cluster that has fenced this one; see Options.AcceptFenced
}

// Welcome describes the latest connection.
func (c *Client) Welcome() Welcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &c.last.welcome
	return Welcome{Node: w.Node, Cluster: w.Cluster, Leader: w.Leader, Broker: w.Broker, Identity: w.Identity,
		Resumed: w.Resumed, Expires: time.UnixMilli(w.ExpiresMs), Limits: w.Limits, ReplacedBy: w.ReplacedBy,
		Server: c.last.server}
}

// ConnectionState returns the TLS state of the connection, and false when there is
// none at the moment (the state is then the one of the latest connection).
func (c *Client) ConnectionState() (tls.ConnectionState, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last.state, c.sess != nil
}

// Close publishes buffered records and waits for the responses until ctx ends. It does not wait for running
// atomic publishes. Then it closes subscriptions, consumers, responders and the connection, and waits for every
// goroutine of the client. Records without a response end with ErrClosed, as *UnknownOutcomeError if they may be
// stored. Close may be called more than once.
//
// Close returns an error if a record of PublishAsync or of a PublishSet, or a settlement, has failed, however long ago,
// and no call has returned that failure.
func (c *Client) Close(ctx context.Context) error {
	// Refuse new records first, so that the wait covers all records of Publish and PublishAsync that were queued.
	c.producer.refuseNew()
	err := c.producer.awaitOutcomes(ctx)

	c.mu.Lock()
	first := !c.closed
	c.closed = true
	if first {
		c.changedLocked()
	}
	c.mu.Unlock()

	// The connection closes last: consumers and responders need it for their last acknowledgements and replies.
	c.producer.failAll(ErrClosed)
	for _, sub := range streamsOf[*Subscription](c) {
		sub.end(ErrClosed)
	}
	for _, consumer := range streamsOf[*Consumer](c) {
		err = errors.Join(err, consumer.closeWithin(ctx))
	}
	for _, r := range streamsOf[*Responder](c) {
		err = errors.Join(err, r.closeWithin(ctx))
	}
	c.stop()
	c.wg.Wait()

	// Only the first call reports that it could not wait for everything. Any call reports unread failures.
	if !first {
		err = nil
	}

	// A deferred Close drops its error, so these failures are logged, too.
	unread := errors.Join(c.failedRecords.take(), c.failedSettlements.take())
	if unread != nil {
		c.log.Error(unreadText, "error", unread)
	}

	err = errors.Join(err, unread)
	if err != nil {
		return fmt.Errorf("close: %w", err)
	}
	return nil
}
