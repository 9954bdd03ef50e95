package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/tlsmetrics"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Node is a running broker:
//
//	7420 clients ──> broker ──propose──> replica ──fsync──> raft log
//	                   │  ^                 │ apply
//	                   │  └───── reads ── storage <──┘      (Badger)
//	7422 https ──> web ──> sessions at the broker, metrics of all parts
//	9093 kafka ──> kafka ──> sessions at the broker
//	7421 peers ──> cluster/peer ──raft──> replica; a single node refuses them
//	               identity: certificates, revocations and the tls.Config of all ports
//
// It starts from right to left and stops from left to right. Only HTTPS serves from the start.
type Node struct {
	options  Options
	log      *slog.Logger
	registry *prometheus.Registry
	identity *identity.Source
	store    *Store
	broker   *broker.Server
	issuer   *issuer.Issuer // nil = the node has no issuing key
	web      *web.Server
	refuser  *peer.Links // tells other nodes that this one is alone
	audit    auditLog

	issuing atomic.Pointer[issuer.Config] // of issuer
	checkCA chan struct{}                 // wakes the check for a new CA; nil = the node does not renew

	// HTTPS serves before these parts exist, and sees them here.
	opened  atomic.Pointer[Store]
	serving atomic.Pointer[broker.Server]

	listeners  listeners
	advertised string // where clients reach this node
	stopKafka  func() // ends its connections and waits for them; nil = it does not run
	stopPanics func() // ends the reports of panics
	work       sync.WaitGroup
	cancel     context.CancelFunc
	stopping   sync.Once
	stopped    chan struct{} // closed when stopErr is set
	stopErr    error
}

// heapLive adds to Go's metrics the memory that the last collection found in use, without later garbage.
var heapLive = collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/gc/heap/live:bytes$`)}

const (
	stopTimeout   = 10 * time.Second // for clients to leave
	closeTimeout  = 10 * time.Second // after that, for the disk
	replayTimeout = 10 * time.Minute // of a single node; the nodes of a cluster wait for each other without limit
)

// Start starts every part and returns once the node serves clients. If a part fails, it stops those before it.
func Start(ctx context.Context, o Options) (_ *Node, err error) {
	if err := o.fitMemory(); err != nil {
		return nil, err
	}

	n := &Node{options: o, registry: prometheus.NewRegistry(), stopped: make(chan struct{})}
	n.log = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.NewListener == nil {
		n.options.NewListener = net.Listen
	}

	n.registry.MustRegister(collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(heapLive)),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.stopPanics = n.observePanics()
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Stop())
		}
	}()

	if err := os.MkdirAll(o.DataDir, 0o700); err != nil { // the audit log is in it, too
		return nil, optionsError{fmt.Errorf("node.data_dir: %w", err)}
	}
	if err := datadir.CheckVersion(o.DataDir); err != nil {
		return nil, err
	}
	if err := cluster.CheckKeys(o.DataDir, o.Storage.Keys); err != nil {
		return nil, optionsError{err}
	}

	n.startAudit()
	if err := n.openIdentity(); err != nil {
		return nil, err
	}
	if err := n.listen(); err != nil {
		return nil, err
	}

	n.advertised = cmp.Or(o.AdvertiseClient, n.defaultAddress())
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.cancel = cancel
	if o.Source == nil {
		n.run("certificates", func() error { return n.identity.Run(background) })
	}

	n.registerMetrics(background)
	n.serveHTTPS(background)
	if err := n.startStore(ctx, background); err != nil {
		return nil, err
	}

	accept, err := n.openBroker(background)
	if err != nil {
		return nil, err
	}
	if err := n.awaitReplay(ctx); err != nil {
		return nil, err
	}
	if err := n.ensurePolicy(ctx); err != nil {
		return nil, err
	}

	n.runBroker(background)
	accept()
	if err := n.broker.Authority().Ready(ctx); err != nil {
		return nil, err
	}

	tick.Wake(n.checkCA)
	if err := n.registerMemory(ctx); err != nil {
		return nil, err
	}
	return n, n.serveKafka(ctx, background)
}

// run runs a part on a goroutine of its own, for which Stop waits.
func (n *Node) run(part string, f func() error) {
	n.work.Go(func() { logEnd(n.log, part, f()) })
}

func (n *Node) openIdentity() (err error) {
	n.identity = n.options.Source
	if n.identity != nil {
		return nil
	}
	o := n.options.Identity
	o.Node, o.Logger, o.Metrics = n.options.ID, n.log, tlsmetrics.New(n.registry)
	o.Issues, o.Renews = n.options.Issuer != nil, n.options.renews()
	if n.identity, err = identity.Open(o); err != nil && o.Provider == nil { // an agent may only be late
		return optionsError{err}
	}
	return err
}

// listen opens the ports first: an address in use must not cost a replay.
func (n *Node) listen() (err error) {
	l := &n.listeners
	at := n.options.Listen
	for _, port := range []struct {
		name, address string
		to            *net.Listener
	}{{"listen.client", at.Client, &l.client}, {"listen.peer", at.Peer, &l.peer}, {"listen.https", at.HTTPS,
		&l.https}, {"listen.kafka", at.Kafka, &l.kafka}} {
		if port.address == "" {
			continue
		}
		if *port.to, err = n.options.NewListener("tcp", port.address); err != nil {
			return fmt.Errorf("%s: %w", port.name, err)
		}
	}

	return nil
}

// serveHTTPS serves health and metrics from the start: a node that replays its log or waits for others is alive, but
// not ready.
func (n *Node) serveHTTPS(background context.Context) {
	if n.listeners.https == nil {
		return
	}
	n.web = web.New(web.Options{NodeID: n.options.ID, Identity: n.identity, Monitors: n.policyFor, Gatherer: n.registry,
		Broker: n.serving.Load, Limits: n.options.Limits, Checks: n.checks(), Logger: n.log, Audit: n.audit.logger})
	n.run("https", func() error { return n.web.Serve(background, n.listeners.https) })
}

// startStore opens storage and replica.
func (n *Node) startStore(ctx, background context.Context) (err error) {
	s := n.options.Storage
	r := n.options.Replica
	s.Replicated = n.options.Peers != nil
	s.Logger = n.log
	s.Registerer = n.registry
	s.OnFatal = n.options.OnFatal
	r.Dir = n.options.DataDir
	r.NodeID = n.options.ID
	r.Logger = n.log
	r.Registerer = n.registry
	r.OnFatal = n.options.OnFatal
	r.Peers = n.peers()
	r.NodeInfo = n.info
	if r.Archive != nil {
		archive := *r.Archive
		archive.Identity, archive.Program, r.Archive = n.identity, n.options.Version, &archive
	}

	if n.store, err = OpenStore(ctx, s, r); err != nil {
		return err
	}

	n.opened.Store(n.store)
	n.startAuditOfChanges()
	err = n.startRenewal(ctx, background)
	n.work.Go(func() { n.store.Run(background) }) // also after an error, because Stop needs it
	if err != nil {
		return err
	}
	if n.options.OnFailover != nil && n.options.Peers != nil {
		n.work.Go(func() { n.failoverLoop(background) })
	}
	return nil
}

// failoverLoop offers the data folder to a recovery while this node has no vote and knows no leader. It cannot ask for
// the mark of a standby, because a node that has started without a leader has not applied its log.
func (n *Node) failoverLoop(ctx context.Context) {
	dir := n.options.DataDir
	replica := n.store.Replica
	for range tick.Every(ctx, datadir.FailoverPoll) {
		s := replica.Status()
		offer := s.Leader == "" && s.Last > 0 && !replica.Votes()
		if offer && datadir.FailoverRuns(dir) {
			n.options.OnFailover()
			return
		}
		datadir.OfferFailover(dir, offer)
	}
}

// awaitReplay waits until the replica is ready.
func (n *Node) awaitReplay(ctx context.Context) error {
	if n.options.Peers == nil {
		var cancel context.CancelFunc
		ctx, cancel = tick.WithTimeout(ctx, replayTimeout, errors.New("the log was not replayed in time"))
		defer cancel()
	}
	return n.store.Replica.WaitReady(ctx)
}

// peers completes the options of a cluster; nil = the node is alone.
func (n *Node) peers() *cluster.PeerOptions {
	if n.options.Peers == nil {
		return nil
	}
	p := *n.options.Peers
	p.Audit = n.audit.logger
	p.Identity = n.identity
	p.Listener = n.listeners.peer
	p.Software = n.options.Version
	p.Client = n.advertised
	p.Handshakes = n.options.Limits.NewLimiter()
	return &p
}

// info is what other nodes and clients may know of this process.
func (n *Node) info() cluster.NodeInfo {
	return n.withCA(cluster.NodeInfo{Software: n.options.Version, PID: os.Getpid(),
		CertUntil: n.identity.Status().NotAfter})
}

// statusAfter is when a node that starts and finds no leader accepts clients, so that it can tell its status. Otherwise
// it lets them wait, because their handshakes cannot be resumed until it has the ticket keys.
const statusAfter = 3 * time.Second

// openBroker makes the broker. It accepts clients when accept is called, or when they have waited long enough.
func (n *Node) openBroker(background context.Context) (accept func(), err error) {
	n.broker, err = broker.New(broker.Options{NodeID: n.options.ID, Version: n.options.Version,
		AdvertiseClient: n.advertised, Issuer: n.issuer,
		Replica: n.store.Replica, Identity: n.identity, Limits: n.options.Limits,
		Logger: n.log, Audit: n.audit.logger, Registerer: n.registry, Waiting: n.replicaError})
	if err != nil {
		return nil, err
	}

	n.serving.Store(n.broker)
	waiting, accept := context.WithCancel(background)
	n.run("clients", func() error {
		if tick.Pause(waiting, statusAfter) && n.store.Replica.Status().Leader != "" {
			tick.Pause(waiting, authz.StartPatience-statusAfter)
		}
		return n.broker.Serve(background, n.listeners.client)
	})
	return accept, nil
}

// runBroker starts the work of the broker, and refuses other nodes if this one is alone.
func (n *Node) runBroker(background context.Context) {
	n.broker.Begin()
	n.run("broker", func() error { return n.broker.Run(background) })
	if n.listeners.peer != nil && n.options.Peers == nil { // else the replica has the listener
		n.refuser = n.newRefuser()
		n.run("peer links", func() error { return n.refuser.Run(background) })
		n.run("peers", func() error { return n.refuser.Serve(background, n.listeners.peer) })
	}
}

var errSingleNode = errors.New("this node is not part of a cluster: it was started without cluster.join")

// newRefuser answers other nodes of a single node's cluster: none is a member.
func (n *Node) newRefuser() *peer.Links {
	return peer.New(peer.Options{Node: n.options.ID, Software: n.options.Version, Identity: n.identity,
		Cluster: func() string { return n.store.Replica.View().ClusterID() },
		Member:  func(*protocol.PeerHello) error { return errSingleNode },
		Logger:  n.log, Audit: n.audit.logger, Registerer: n.registry, Handshakes: n.options.Limits.NewLimiter()})
}

// Stop transfers leadership and then stops every part, in reverse. It returns within 20 s, and may be called more
// than once.
func (n *Node) Stop() error {
	ctx, cancel := tick.WithTimeout(context.Background(), stopTimeout, nil)
	defer cancel()
	return n.Shutdown(ctx)
}

// Shutdown is Stop, but clients have time to leave until ctx ends. If the disk is still busy 10 s later, it returns an
// error. The node then keeps its files and its lock until the disk answers or the process ends.
func (n *Node) Shutdown(ctx context.Context) error {
	n.stopping.Do(func() {
		go func() {
			n.stopErr = n.stop(ctx)
			close(n.stopped)
		}()
	})

	select {
	case <-n.stopped:
		return n.stopErr
	case <-ctx.Done():
	}

	if _, ok := tick.Await(n.stopped, closeTimeout); !ok {
		return fmt.Errorf("the disk hangs or is full; the next start replays the raft log: %w", context.Cause(ctx))
	}
	return n.stopErr
}

func (n *Node) stop(ctx context.Context) error {
	defer n.stopPanics()

	var errs []error
	if n.broker != nil {
		n.store.Replica.TransferLeadership(ctx) // while clients are served: their publishes go to the next leader
	}
	if n.stopKafka != nil {
		n.stopKafka()
	}
	if n.web != nil {
		errs = append(errs, n.web.Shutdown(ctx))
	}
	if n.broker != nil {
		errs = append(errs, n.broker.Shutdown(ctx))
	}
	if n.refuser != nil {
		errs = append(errs, n.refuser.Shutdown(ctx))
	}
	if n.store != nil {
		errs = append(errs, n.store.Replica.Shutdown(context.WithoutCancel(ctx)))
	}
	for _, l := range []net.Listener{n.listeners.client, n.listeners.peer, n.listeners.https, n.listeners.kafka} {
		if l != nil {
			l.Close()
		}
	}
	if n.cancel != nil {
		n.cancel()
	}
	n.work.Wait()
	n.audit.stop() // while the node holds its data folder
	if n.store != nil {
		errs = append(errs, n.store.close())
	}
	return errors.Join(errs...)
}
