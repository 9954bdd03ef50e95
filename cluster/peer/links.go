package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/cluster/internal/logrepeat"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits of the peer port. A cluster has a handful of nodes with a few links each.
const (
	handshakeTimeout  = 5 * time.Second // of a link that this node dials
	helloTimeout      = 5 * time.Second
	refuseTimeout     = time.Second
	linksPerNodeMax   = 32 // accepted from one node
	warningsPerSecond = 20 // limit for log lines about refused connections and messages
)

// keepAlive detects within 12 s that the other machine has vanished, even on an idle link.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: 3 * time.Second, Count: 3}

// Options of Links. Zero values mean defaults where there is one.
type Options struct {
	Node     string // this node's id
	Software string // version of the program, told to others
	Identity *identity.Source

	// Cluster returns the id of the cluster, or "" while there is none.
	Cluster func() string

	// Disk is the random ID of the data folder.
	Disk string

	// Bootstrap identifies the list of nodes with which this one wants to form a cluster. It returns "" once the node
	// has a log.
	Bootstrap func() string

	Client        string // HOST:PORT by which clients reach this node, told to others
	VersionMax    uint8  // the highest cluster version that this node supports, told to others
	EncryptionKey []byte // public key for encrypting secrets for this node, told to others
	Start         protocol.NodeStart
	Features      func() []string // told to the nodes that it dials; may be nil

	// OnRefused is called with the reason when another node refuses a link. It may be nil.
	OnRefused func(node string, err *RefusedError)

	// Member says whether a node may have a link now: nil, or why not. An error that is not a *RefusedError is reported
	// as not_member.
	Member func(h *protocol.PeerHello) error

	// Handlers serve accepted links, by group and purpose. A handler owns the link until it returns; then the link is
	// closed.
	Handlers map[Key]func(*Conn)

	// Configured are the addresses in this node's configuration. Dial falls back on them.
	Configured []Node

	Dial       func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP
	Handshakes *accept.Limiter                                                      // nil = the default limits
	Logger     *slog.Logger
	Audit      *slog.Logger // logs connections (package audit)
	Registerer prometheus.Registerer
}

// GroupName is the one raft group of a node today. Links name it, so that there could be more.
const GroupName = "0"

// Key is what a link is for.
type Key struct {
	Group   string
	Purpose protocol.PeerPurpose
}

// Links are the links of a node. Make them with New, keep them going with Run, and give them a listener with Serve.
// Their methods may be used by many goroutines.
type Links struct {
	options  Options
	log      *slog.Logger
	metrics  *metrics
	warnings *rate.Limiter
	work     sync.WaitGroup

	mu        sync.Mutex
	closing   bool                      // Guarded by mu.
	suspended error                     // Guarded by mu. Why links are refused; nil = they are allowed.
	listener  net.Listener              // Guarded by mu.
	conns     map[*Conn]struct{}        // Guarded by mu.
	raw       map[net.Conn]struct{}     // Guarded by mu. Accepted, and still in the handshake.
	accepted  map[string]int            // Guarded by mu. Links by node.
	dialed    map[string]string         // Guarded by mu. By node: IP:PORT of the last link to it.
	heard     map[string]string         // Guarded by mu. By node: IP of the last link from it.
	breaks    map[linkName]recentBreaks // Guarded by mu.
}

// New makes links; nothing is dialed or accepted yet.
func New(o Options) *Links {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Audit = cmp.Or(o.Audit, slog.New(slog.DiscardHandler))
	if o.Dial == nil {
		o.Dial = (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext
	}
	if o.Cluster == nil {
		o.Cluster = func() string { return "" }
	}
	if o.Bootstrap == nil {
		o.Bootstrap = func() string { return "" }
	}

	if o.Handshakes == nil {
		o.Handshakes = accept.NewLimiter(accept.AtOnceDefault, accept.PerSecondDefault)
	}

	return &Links{options: o, log: logrepeat.Limit(o.Logger), metrics: newMetrics(o.Registerer),
		warnings: rate.NewLimiter(warningsPerSecond, warningsPerSecond),
		conns:    map[*Conn]struct{}{}, raw: map[net.Conn]struct{}{}, accepted: map[string]int{},
		dialed: map[string]string{}, heard: map[string]string{}, breaks: map[linkName]recentBreaks{}}
}

// Run checks all open links again after each change of certificates or revocations, until ctx ends.
func (l *Links) Run(ctx context.Context) error {
	changed, cancel := l.options.Identity.Changed()
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			l.Recheck()
		}
	}
}

// Recheck ends the links whose certificate or membership no longer holds. Call it when members change.
func (l *Links) Recheck() {
	// The clock may have been set, which the timers do not notice.
	l.mu.Lock()
	for c := range l.conns {
		c.expiry.Reset(time.Until(c.peer.NotAfter))
	}
	l.mu.Unlock()

	for _, c := range l.list() {
		l.recheck(c)
	}
}

func (l *Links) recheck(c *Conn) {
	if err := l.options.Identity.Recheck(&c.peer); err != nil {
		l.log.Warn("peer link ended", "peer", c.Node(), "purpose", c.key.Purpose.String(), "error", err,
			"do", "give that node a valid certificate, unless you meant to lock it out")
		c.Close()
		return
	}

	// The hello is as old as the link, and an idle link outlives the process at its other end. So the reason is not
	// logged: it could call for emptying a node that has since restarted and is well. A node that really is at fault
	// opens a new link, and is refused with the reason.
	if c.key.Purpose != protocol.PeerFence && l.checkMember(c.hello) != nil {
		l.log.Info("a link to an earlier start of a node, or to a former member, was closed", "peer", c.Node())
		c.Close()
	}
}

// NoteProgress restarts the progress timeouts of the links with this key to a node, which has reported that their bytes
// are arriving.
func (l *Links) NoteProgress(node string, key Key) {
	for _, c := range l.list() {
		if c.Node() == node && c.key == key {
			c.wire.Note()
		}
	}
}

// Suspend ends every link and refuses new ones, in and out, until Resume: a node whose disk hangs cannot step down
// (docs/internals/raft.md), but followers that hear nothing elect another leader.
func (l *Links) Suspend(why error) {
	l.mu.Lock()
	l.suspended = why
	l.mu.Unlock()
	l.log.Error("peer links are suspended: this node refuses all connections with other nodes, because of this error; "+
		"after a stalled disk they resume by themselves, otherwise the node stops",
		"error", why)
	for _, c := range l.list() {
		c.Close()
	}
}

// Resume ends Suspend.
func (l *Links) Resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspended = nil
}

// Serve accepts links until the listener fails or Shutdown is called. It takes ownership of the listener.
func (l *Links) Serve(ctx context.Context, listener net.Listener) error {
	l.mu.Lock()
	l.listener = listener
	closing := l.closing
	l.mu.Unlock()

	if closing {
		return listener.Close()
	}

	err := accept.Loop(ctx, listener, l.log, func(raw net.Conn) { l.admit(ctx, raw) })
	if l.isClosing() || ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("accept peers: %w", err)
}

// admit starts a goroutine that runs the handshake of an accepted connection and then its handler. It closes the
// connection if too many handshakes are in progress.
func (l *Links) admit(ctx context.Context, raw net.Conn) {
	if c, ok := raw.(*net.TCPConn); ok {
		c.SetKeepAliveConfig(keepAlive)
	}

	wire := &progress.Conn{Conn: raw}
	pending := l.options.Handshakes.Admit(wire)
	if pending == nil {
		l.refuseUnauthenticated(raw, accept.ErrAtOnce)
		raw.Close()
		return
	}

	// The lock is held until the goroutine is registered, so that Shutdown either sees it or has prevented it.
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closing {
		pending.Release()
		raw.Close()
		return
	}

	l.raw[pending] = struct{}{}
	l.work.Go(func() {
		c, err := l.welcome(ctx, pending, wire)
		if err != nil {
			raw.Close()
			return
		}
		defer l.audit(c, "disconnect")
		defer c.Close()
		l.options.Handlers[c.key](c)
	})
}

// welcome is the accepting side of opening a link. It runs the TLS handshake, checks PEER_HELLO, registers the link and
// answers with PEER_WELCOME.
func (l *Links) welcome(ctx context.Context, raw *accept.Conn, wire *progress.Conn) (*Conn, error) {
	defer l.endHandshake(raw)

	t, err := raw.Handshake(ctx, l.options.Identity.ServerConfig(identity.PeerPort))
	if evicted := raw.Release(); evicted {
		err = accept.ErrAtOnce // the limiter has closed this connection to make room for another
	}

	if err != nil {
		// A health check that only opens the port is not worth a warning.
		if !raw.Probe(err) {
			l.refuseUnauthenticated(raw, err)
		}
		return nil, err
	}

	raw.Open() // reading and answering the hello replace the deadline
	peer, err := l.options.Identity.Peer(t.ConnectionState())
	if err != nil {
		return nil, l.refuse(t, &peer, &RefusedError{protocol.CodeIdentity, err.Error()})
	}

	hello, id, err := readHello(t)
	if err == nil {
		err = l.check(&peer, hello)
	}
	if err != nil {
		return nil, l.refuse(t, &peer, err)
	}

	c := newConn(l, t, wire, peer, hello)
	if err := l.add(c, true); err != nil {
		return nil, l.refuse(t, &peer, err)
	}

	// Recheck sees only registered links, so it would have missed a revocation since the handshake.
	if err := l.options.Identity.Recheck(&c.peer); err != nil {
		c.Close()
		return nil, err
	}

	welcome := l.welcomeMessage(format.PeerLink.Choose(hello.Versions...))
	if err := writeFrame(t, protocol.AppendFrame(nil, welcome, id)); err != nil {
		c.Close()
		return nil, err
	}

	l.audit(c, "connect")
	return c, nil
}

// refuseUnauthenticated counts, audits and logs a connection that did not finish its handshake.
func (l *Links) refuseUnauthenticated(raw net.Conn, err error) {
	code := "tls"
	remote := raw.RemoteAddr().String()
	if _, ok := errors.AsType[accept.LimitError](err); ok {
		code = "limit"
	}
	l.metrics.refused(code)
	l.options.Audit.Info("refused", "port", "peer", "remote", remote, "code", code, "reason", err)
	if l.warnings.Allow() {
		l.log.Warn("peer refused in the TLS handshake; if it is one of your nodes, check its certificate",
			"remote", remote, "error", identity.Printable(err.Error(), 512))
	}
}

// audit writes an event of an accepted link to the audit log.
func (l *Links) audit(c *Conn, event string) {
	list := append([]any{"port", "peer", "remote", c.RemoteAddr().String()}, c.peer.Who()...)
	l.options.Audit.Info(event, append(list, "purpose", c.key.Purpose.String())...)
}

// tlsHandshake runs a TLS handshake with a timeout.
func tlsHandshake(ctx context.Context, t *tls.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	return t.HandshakeContext(ctx)
}

// endHandshake forgets a connection whose handshake has ended.
func (l *Links) endHandshake(raw net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.raw, raw)
}

// add registers a link, unless links are refused. From then on it ends with its certificate.
func (l *Links) add(c *Conn, accepted bool) error {
	if c.key.Purpose != protocol.PeerFence { // That link is with a node of another cluster.
		l.options.Identity.NoteNode(&c.peer)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case l.closing:
		return &RefusedError{protocol.CodeShutdown, "the node is stopping"}
	case l.suspended != nil:
		return &RefusedError{protocol.CodeOverloaded, fmt.Sprintf("the node takes no links: %v", l.suspended)}
	case accepted && l.accepted[c.Node()] >= linksPerNodeMax:
		return &RefusedError{protocol.CodeLimit, fmt.Sprintf("node %s has %d links to this node already", c.Node(),
			linksPerNodeMax)}
	}

	if accepted {
		l.accepted[c.Node()]++
		c.accepted = true
	}

	l.conns[c] = struct{}{}
	l.rememberLocked(c)
	c.expiry = time.AfterFunc(time.Until(c.peer.NotAfter), c.expire)
	l.metrics.links.Set(float64(len(l.conns)))
	return nil
}

// remove forgets a link that ended.
func (l *Links) remove(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, there := l.conns[c]; !there {
		return
	}

	delete(l.conns, c)
	c.expiry.Stop()
	if c.accepted {
		l.accepted[c.Node()]--
		if l.accepted[c.Node()] == 0 {
			delete(l.accepted, c.Node())
		}
	}
	l.metrics.links.Set(float64(len(l.conns)))
}

func (l *Links) list() []*Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.conns))
}

func (l *Links) isClosing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closing
}

// Shutdown ends the listener and every link, and waits for the handlers until ctx ends.
func (l *Links) Shutdown(ctx context.Context) error {
	l.mu.Lock()
	l.closing = true
	if l.listener != nil {
		l.listener.Close()
	}

	for raw := range l.raw {
		raw.Close()
	}
	l.mu.Unlock()

	// Close takes the lock, so the links are closed outside it. No new link is added once closing is set.
	for _, c := range l.list() {
		c.Close()
	}

	done := make(chan struct{})
	go func() {
		l.work.Wait()
		close(done)
	}()

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("shut down peer links: %w", context.Cause(ctx))
	}
}

// hello is the dialing side of opening a link. It runs the TLS handshake, sends PEER_HELLO, checks PEER_WELCOME and
// registers the link. fallback says that the address is not the one that the caller of Dial gave.
func (l *Links) hello(ctx context.Context, raw net.Conn, node string, key Key, fallback bool) (*Conn, error) {
	wire := &progress.Conn{Conn: raw}

	// The guard limits the bytes that the other side may send before it is authenticated. Open lifts the limit.
	guard := identity.Guard(wire)
	t := tls.Client(&coalesce.Conn{Conn: guard}, l.options.Identity.DialConfig(node))
	if err := tlsHandshake(ctx, t); err != nil {
		return nil, err
	}

	guard.Open()
	peer, err := l.options.Identity.Peer(t.ConnectionState())
	if err != nil {
		return nil, err
	}

	o := &l.options
	hello := &protocol.PeerHello{Versions: format.PeerLink.Offer(), Cluster: o.Cluster(), From: o.Node, To: node,
		Group: key.Group, Purpose: key.Purpose, Disk: o.Disk, Software: o.Software,
		Client: o.Client, VersionMax: o.VersionMax, Bootstrap: o.Bootstrap(), EncryptionKey: o.EncryptionKey,
		Start: o.Start}
	if o.Features != nil {
		hello.Features = o.Features()
	}

	// Read even if the write has failed: the other node may have hung up, and its TLS alert says why.
	writeErr := writeFrame(t, protocol.AppendFrame(nil, hello, 1))
	w, err := readWelcome(t)

	// OnRefused can stop this node, so a refusal by another cluster, on a fence link, must not reach it.
	if refused, ok := errors.AsType[*RefusedError](err); ok && o.OnRefused != nil && key.Purpose != protocol.PeerFence {
		o.OnRefused(node, refused)
	}
	if err != nil {
		return nil, errors.Join(refusedInTLS(err), writeErr)
	}

	// The welcome is converted to a hello, so that both ends run the same checks.
	answer := &protocol.PeerHello{Versions: []uint64{w.Version}, Cluster: w.Cluster, From: w.Node, To: o.Node,
		Group: key.Group, Purpose: key.Purpose, Disk: w.Disk, Software: w.Software, Features: w.Features,
		Client: w.Client, VersionMax: w.VersionMax, Bootstrap: w.Bootstrap, EncryptionKey: w.EncryptionKey,
		Start: w.Start}

	// A host that the node has moved away from may have started again with an empty folder. That is not the node.
	if fallback && IsEmpty(answer) {
		return nil, errors.New("a node with this name and an empty data directory runs there")
	}
	if err := l.checkNode(&peer, answer); err != nil {
		return nil, err
	}

	c := newConn(l, t, wire, peer, answer)
	return c, l.add(c, false)
}
