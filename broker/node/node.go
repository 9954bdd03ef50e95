package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/crlfetch"
	"github.com/waxwing-mq/waxwing/identity/tlsmetrics"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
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
	store    *cluster.Store
	broker   *broker.Server
	issuer   *issuer.Issuer // nil if the node has no issuing key
	web      *web.Server
	refuser  *peer.Links // tells other nodes that this one is alone
	audit    auditLog

	issuing atomic.Pointer[issuer.Config] // the current configuration of issuer
	checkCA chan struct{}                 // wakes the check for a new CA; nil if the node does not renew

	renewErr, checkErr, reloadErr lastError // of the last renewal, check for a new CA, and reload

	policyFileMu  sync.Mutex // lets one goroutine at a time review and apply policy.file
	policyWarning lastError  // of the last look at policy.file

	// HTTPS serves before these parts exist, so it reads them through pointers.
	opened  atomic.Pointer[cluster.Store]
	serving atomic.Pointer[broker.Server]
	kafka   atomic.Pointer[[]*kafka.Server]

	listeners  listeners
	advertised string   // where clients reach this node
	stopKafka  []func() // each ends the connections of a Kafka port and waits for them
	stopPanics func()   // ends the reports of panics
	work       sync.WaitGroup
	cancel     context.CancelFunc
	stopping   sync.Once
	stopped    chan struct{} // closed when stopErr is set
	stopErr    error
}

// heapLive adds to Go's metrics the memory that the last collection found in use, without later garbage.
var heapLive = collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/gc/heap/live:bytes$`)}

const (
	stopTimeout   = 10 * time.Second // how long Stop waits for clients to leave
	closeTimeout  = 10 * time.Second // how much longer it waits for the disk
	replayTimeout = 10 * time.Minute // applies to a single node; the nodes of a cluster wait without limit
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

	// Check the folder before anything writes to it, including the audit log.
	if err := safefile.MkdirPrivate(o.DataDir); err != nil {
		return nil, optionsError{fmt.Errorf("node.data_dir: %w", err)}
	}
	if err := datadir.CheckVersion(o.DataDir); err != nil {
		return nil, err
	}
	if err := cluster.CheckLayout(o.DataDir, o.Storage.Keys); err != nil {
		return nil, err
	}
	if err := cluster.CheckKeys(o.DataDir, o.Storage.Keys); err != nil {
		return nil, optionsError{err}
	}

	n.startAudit()
	if err := n.openIdentity(); err != nil {
		return nil, err
	}
	if err := n.listenAt("listen.https", o.Listen.HTTPS, &n.listeners.https); err != nil {
		return nil, err
	}

	// ctx limits only the start. The parts run until Stop, which ends them in the right order.
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.cancel = cancel
	if o.Source == nil { // A Source comes from a test, and its files are not watched.
		n.run("certificates", func() error { return n.identity.Run(background) })
	}

	n.registerMetrics(background)
	n.serveHTTPS(background) // Health and metrics must answer during the replay, which may take long.

	// The other ports stay closed during these waits, so that clients go to the next node at once.
	if err := n.startFetchingCRLs(ctx, background); err != nil {
		return nil, err
	}
	if err := n.awaitCertificate(ctx); err != nil {
		return nil, err
	}
	if err := n.listen(); err != nil {
		return nil, err
	}

	n.advertised = cmp.Or(o.AdvertiseClient, n.defaultAddress())
	if err := n.startStore(ctx, background); err != nil {
		return nil, err
	}

	// The broker exists before the replay, so that a node without a majority can still report its status. It accepts
	// clients when accept is called, or on its own if the start takes long.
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

	// Before any client is accepted, because the edit may take away its permissions.
	n.applyPolicyFile(ctx)

	// Ready waits until the leader has confirmed this node's policy and revocations, which needs the running broker.
	n.runBroker(background)
	accept()
	if err := n.broker.Authority().Ready(ctx); err != nil {
		return nil, err
	}

	n.warnOfMissingAdmin()
	n.run("policy.file", func() error { return n.watchPolicyFile(background) })

	tick.Wake(n.checkCA) // If the node renews its certificate, it now checks for a new CA.

	// The memory limit goes into the replicated state, because the cluster's limits depend on it.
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
	o.Node = n.options.ID
	o.Logger = n.log
	o.Metrics = tlsmetrics.New(n.registry)
	o.Issues = n.options.Issuer != nil
	o.Renews = n.options.renews()
	o.Waits = true
	o.CRLDir = filepath.Join(n.options.DataDir, "crl")

	// A bad file is a mistake in the options. The agent behind a provider may only be late, so a restart can help.
	n.identity, err = identity.Open(o)
	if err != nil && o.Provider == nil {
		return optionsError{err}
	}
	return err
}

// startFetchingCRLs starts to fetch tls.crl_urls. On a new node, it waits until each URL has delivered a list.
// A revoked admin who got in only once could make credentials that no list names.
func (n *Node) startFetchingCRLs(ctx, background context.Context) error {
	if n.options.Source != nil { // A Source comes from a test, which offers the lists itself.
		return nil
	}

	ready := make(chan struct{})
	n.work.Go(func() { crlfetch.Run(background, n.identity, ready) })

	// The first reminder comes soon, but after a server that works has answered.
	remind := time.After(5 * time.Second)
	for {
		select {
		case <-ready:
			return nil
		case <-remind:
			n.log.Error(waitingForListsText, "urls", n.identity.UnfetchedListURLs())
			remind = time.After(remindInterval)
		case <-ctx.Done():
			return fmt.Errorf("wait for the lists of tls.crl_urls: %w", context.Cause(ctx))
		}
	}
}

const waitingForListsText = "the node waits until each URL in tls.crl_urls has delivered a revocation list, because " +
	"it would accept revoked certificates; repair that server, copy the crl directory from another node, or correct " +
	"tls.crl_urls and start the node again"

// listen opens the ports besides HTTPS. It runs early, so that an address in use is reported before a long replay.
func (n *Node) listen() error {
	at := n.options.Listen
	if err := n.listenAt("listen.client", at.Client, &n.listeners.client); err != nil {
		return err
	}
	if err := n.listenAt("listen.peer", at.Peer, &n.listeners.peer); err != nil {
		return err
	}
	if err := n.listenAt("listen.kafka", at.Kafka, &n.listeners.kafka); err != nil {
		return err
	}
	return n.listenAt("the second Kafka port", at.SecondKafka, &n.listeners.secondKafka)
}

// listenAt opens the port of a setting, unless it has no address.
func (n *Node) listenAt(setting, address string, to *net.Listener) error {
	if address == "" {
		return nil
	}

	listener, err := n.options.NewListener("tcp", address)
	if err != nil {
		return fmt.Errorf("%s: %w", setting, err)
	}

	*to = listener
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

// startStore opens storage and replica, and starts their background work. ctx limits the start, and background the
// work. It also starts the renewal of the node's certificate.
func (n *Node) startStore(ctx, background context.Context) (err error) {
	storageOptions := n.options.Storage
	storageOptions.Replicated = n.options.Peers != nil
	storageOptions.Logger = n.log
	storageOptions.Registerer = n.registry
	storageOptions.OnFatal = n.options.OnFatal

	replicaOptions := n.options.Replica
	replicaOptions.Dir = n.options.DataDir
	replicaOptions.NodeID = n.options.ID
	replicaOptions.Logger = n.log
	replicaOptions.Registerer = n.registry
	replicaOptions.OnFatal = n.options.OnFatal
	replicaOptions.Peers = n.peers()
	replicaOptions.NodeInfo = n.info
	if replicaOptions.Archive != nil {
		archive := *replicaOptions.Archive // Change a copy, not the caller's options.
		archive.Identity = n.identity
		archive.Program = n.options.Version
		replicaOptions.Archive = &archive
	}

	n.store, err = cluster.OpenStore(ctx, storageOptions, replicaOptions)
	if err != nil {
		return err
	}

	n.opened.Store(n.store)
	n.startAuditOfChanges()

	// Renew before the store runs and opens links, because other nodes would refuse an expired certificate. The store must
	// run even after an error, because Stop needs it.
	err = n.startRenewal(ctx, background)
	n.work.Go(func() { n.store.Run(background) })
	if err != nil {
		return err
	}

	if n.options.OnFailover != nil && n.options.Peers != nil {
		n.work.Go(func() { n.failoverLoop(background) })
	}
	return nil
}

// failoverLoop offers the data folder to a recovery while this node has no vote and knows no leader. It cannot ask the
// state whether the node is a standby, because a node that has started without a leader has not applied its log.
func (n *Node) failoverLoop(ctx context.Context) {
	dir := n.options.DataDir
	replica := n.store.Replica
	mayBeOffered := true // by an earlier run
	for range tick.Aligned(ctx, datadir.FailoverPoll) {
		s := replica.Status()
		offer := s.Leader == "" && s.Last > 0 && !replica.Votes()
		if offer && datadir.FailoverRuns(dir) {
			n.options.OnFailover()
			return
		}
		if offer || mayBeOffered {
			datadir.OfferFailover(dir, offer)
		}
		mayBeOffered = offer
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

// peers returns the complete options for links to other nodes, or nil for a single node.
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
	info := cluster.NodeInfo{Zone: n.options.Zone, Software: n.options.Version, PID: os.Getpid(),
		CertUntil: n.identity.Status().NotAfter}
	if n.options.SharedSettings != nil {
		info.Settings = n.options.SharedSettings()
	}
	if err := n.readinessError(); err != nil {
		info.NotReady = err.Error()
	}
	return n.withCA(info)
}

// statusAfter is how long a starting node waits for a leader before it accepts clients anyway, to report its status.
// With a leader it lets clients wait longer, because it cannot resume their TLS sessions until it has the ticket keys.
const statusAfter = 3 * time.Second

// openBroker makes the broker. It accepts clients when accept is called, or when they have waited long enough.
func (n *Node) openBroker(background context.Context) (accept func(), err error) {
	n.broker, err = broker.New(broker.Options{NodeID: n.options.ID, Version: n.options.Version,
		AdvertiseClient: n.advertised, Issuer: n.issuer,
		KafkaReads: readreplica.Settings{Zone: n.options.Zone, Spread: n.options.SpreadKafkaReads},
		Replica:    n.store.Replica, Identity: n.identity, Limits: n.options.Limits,
		Logger: n.log, Audit: n.audit.logger, Registerer: n.registry, Waiting: n.replicaError})
	if err != nil {
		return nil, err
	}

	n.serving.Store(n.broker)
	waiting, accept := context.WithCancel(background)
	n.run("clients", func() error {
		if tick.Pause(waiting, statusAfter) && n.store.Replica.Status().Leader != "" {
			tick.Pause(waiting, authz.StartTimeout-statusAfter)
		}
		return n.broker.Serve(background, n.listeners.client)
	})
	return accept, nil
}

// runBroker starts the work of the broker, and refuses other nodes if this one is alone.
func (n *Node) runBroker(background context.Context) {
	n.broker.Begin()
	n.run("broker", func() error { return n.broker.Run(background) })
	if n.listeners.peer != nil && n.options.Peers == nil { // In a cluster, the replica uses the listener.
		n.refuser = n.newRefuser()
		n.run("peer links", func() error { return n.refuser.Run(background) })
		n.run("peers", func() error { return n.refuser.Serve(background, n.listeners.peer) })
	}
}

var errSingleNode = errors.New("this node is not part of a cluster: it was started without cluster.join")

// newRefuser returns the links of a single node. They refuse every other node, and tell it why.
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
		return fmt.Errorf("the disk hangs or is full; the next start replays the Raft log: %w", context.Cause(ctx))
	}
	return n.stopErr
}

// stop stops the parts from the front ends down to the disk. Any part may be missing, because Start also stops a node
// that has failed halfway.
func (n *Node) stop(ctx context.Context) error {
	defer n.stopPanics()

	var errs []error

	// Transfer leadership while clients are still served, so that their publishes go on to the next leader.
	if n.broker != nil {
		n.store.Log.Unblock() // requests must not wait for disk space
		n.broker.SetServingKafka(false)
		n.store.Replica.TransferLeadership(ctx)
	}

	for _, stop := range n.stopKafka {
		stop()
	}
	if n.web != nil {
		errs = append(errs, n.web.Shutdown(ctx))
	}
	if n.broker != nil {
		errs = append(errs, n.broker.Shutdown(ctx))
	}
	if n.refuser != nil { // It tells other nodes that this one runs alone.
		errs = append(errs, n.refuser.Shutdown(ctx))
	}

	// ctx limits only the wait for clients. The replica shuts down properly even if that time is over.
	if n.store != nil {
		errs = append(errs, n.store.Replica.Shutdown(context.WithoutCancel(ctx)))
	}

	ports := n.listeners
	for _, l := range []net.Listener{ports.client, ports.peer, ports.https, ports.kafka, ports.secondKafka} {
		if l != nil {
			l.Close()
		}
	}
	if n.cancel != nil {
		n.cancel()
	}
	n.work.Wait()

	// The audit log writes into the data folder, so it must stop before the store gives up the lock.
	n.audit.stop()
	if n.store != nil {
		errs = append(errs, n.store.Close())
	}
	return errors.Join(errs...)
}

// logEnd logs that a part of the node ended with an error, which none should.
func logEnd(log *slog.Logger, part string, err error) {
	if err != nil {
		log.Error("a background task of the node has failed; if the node keeps running, restart it",
			"part", part, "error", err)
	}
}
