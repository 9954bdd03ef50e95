package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/divergence"
	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/membership"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/readindex"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/internal/ticketkey"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// NodesMax is how many nodes may belong to a cluster.
const NodesMax = membership.NodesMax

// ChangeError says why members were not changed.
type ChangeError = membership.ChangeError

// Node is a node and where other nodes reach it.
type Node = peer.Node

// PeerOptions configure a node that is part of a cluster of several nodes.
type PeerOptions struct {
	Identity *identity.Source
	Listener net.Listener // the peer port; the replica closes it
	Software string       // version of the program, told to others
	Client   string       // HOST:PORT by which clients reach this node, told to others

	// Join lists nodes, including this one. A node without a log accepts only these nodes and the members that they name.
	// Once the node has a log, it asks them for the members, and tries their addresses if the recorded ones fail.
	Join []Node

	// BootstrapExpect is the number of nodes that form a new cluster. They must all have the same Join list. With 0, this
	// node waits to be added to an existing cluster.
	BootstrapExpect int

	// ReplaceLost lets this node, as leader, replace a member that comes back with an empty disk. AcceptNew lets an
	// empty node with a broker's certificate add itself, under a name that no member has and no admin has removed.
	// Each must be the same on every node.
	ReplaceLost, AcceptNew bool

	// Election is how long the leader may be silent before a follower starts an election; four fifths of it if the leader
	// has closed its links. The same on every node, from ElectionMin to ElectionMax (ElectionDefault).
	Election time.Duration

	Dial func(ctx context.Context, network, address string) (net.Conn, error) // nil = TCP

	Handshakes *accept.Limiter // limits handshakes on the listener; nil means the default limits

	Audit *slog.Logger // logs connections, and changes of members without an admin (package audit)

	versionMax format.ClusterVersion             // for tests: what this node says in place of format.Latest
	logs       func(raft.LogStore) raft.LogStore // for tests: wraps the raft log
	intercept  transport.Intercept               // for tests: delays and loses raft's messages
	noExtender bool                              // for tests: no election waits for a slow vote
}

// Bounds of PeerOptions.Election. A leader sends a heartbeat every tenth to fifth of the election timeout, and steps
// down if it has heard no majority for four fifths of it. That must cover a heartbeat, a round trip and any delays
// (docs/internals/raft.md).
const (
	ElectionDefault = time.Second
	ElectionMin     = 200 * time.Millisecond
	ElectionMax     = 5 * time.Second
)

// latest returns the highest cluster version that this node can work in. p may be nil.
func (p *PeerOptions) latest() uint8 {
	if p == nil || p.versionMax == 0 {
		return uint8(format.Latest)
	}
	return uint8(p.versionMax)
}

// check validates the options of the node self, and sets the default election timeout.
func (p *PeerOptions) check(self string) error {
	ids := map[string]bool{}
	for _, n := range p.Join {
		switch {
		case n.ID == "" || n.Address == "":
			return fmt.Errorf("cluster.join has an entry without id or address: %q at %q", n.ID, n.Address)
		case ids[n.ID]:
			return fmt.Errorf("cluster.join has node %s twice", n.ID)
		}
		ids[n.ID] = true
	}

	switch {
	case p.Identity == nil:
		return errors.New("no identity for links to other nodes")
	case !ids[self]:
		return fmt.Errorf("cluster.join does not name this node, %s", self)
	case p.BootstrapExpect != 0 && p.BootstrapExpect != len(p.Join):
		return fmt.Errorf("cluster.bootstrap_expect is %d, but cluster.join names %d nodes; make them equal",
			p.BootstrapExpect, len(p.Join))
	case p.BootstrapExpect > NodesMax:
		return fmt.Errorf("cluster.bootstrap_expect is %d; it must be at most %d", p.BootstrapExpect, NodesMax)
	}

	if p.Election == 0 {
		p.Election = ElectionDefault
	}
	if p.Election < ElectionMin || p.Election > ElectionMax {
		return fmt.Errorf("the election timeout is %v; it must be from %v to %v", p.Election, ElectionMin, ElectionMax)
	}
	return nil
}

// peers are the other members, and the transport of raft to them.
type peers struct {
	transport raft.Transport
	servers   []raft.Server // the first members, including this node; nil if they are set later

	// segments opens a link for copying segments from a node. If it is nil, this node installs no snapshots.
	segments func(ctx context.Context, to raft.Server) (net.Conn, error)
}

// singleElection is the election timeout of a single node. It disturbs no other node, and a restart should be quick.
const singleElection = 50 * time.Millisecond

// singlePeers makes a cluster of this node alone.
func singlePeers(c *raft.Config, election time.Duration) *peers {
	c.HeartbeatTimeout = election
	c.ElectionTimeout = election
	c.LeaderLeaseTimeout = election
	c.CommitTimeout = election / 2
	address, transport := raft.NewInmemTransport(raft.ServerAddress(c.LocalID))
	return &peers{transport: transport, servers: []raft.Server{{ID: c.LocalID, Address: address}}}
}

// network holds the parts that deal with other nodes. On a single node all its pointers are nil.
type network struct {
	key       *identity.EncryptionKey // this node's private key
	links     *peer.Links
	control   *control.Client
	transport *transport.Transport
	progress  *transport.Progress // how far the other nodes have replicated
	promises  *transport.Promises // what the other nodes must still have after a restart
	commits   *transport.CommitWatch

	directory    *membership.Directory
	bootstrapper *membership.Bootstrapper
	discovery    *membership.Discovery
	registrar    *membership.Registrar
	removal      *membership.Removal
	keyless      atomic.Bool // the last raft link was refused with errKeyless

	divergence *divergence.Detector
	health     *leadership.HealthMonitor
	silence    *leadership.SilenceReporter
	extender   *leadership.ElectionExtender
	early      *leadership.EarlyElection
	tickets    *ticketkey.Manager

	work sync.WaitGroup // the goroutines that runNetwork starts
}

// connect builds the links to other nodes and all parts that use them, and sets raft's timeouts in c. It dials and
// accepts nothing yet, so callbacks may refer to parts that are built further down.
func (r *Replica) connect(c *raft.Config) (*peers, error) {
	n := &r.network
	p := r.options.Peers
	log := r.options.Logger

	var err error
	if n.key, err = r.dir.EncryptionKey(log); err != nil {
		return nil, err
	}
	if n.promises, err = transport.OpenPromises(r.log); err != nil {
		return nil, err
	}

	start, err := nodeStart(r.dir, r.log, r.options.Log)
	if err != nil {
		return nil, err
	}

	times := leadership.TimeoutsOf(p.Election)
	c.HeartbeatTimeout = times.Election
	c.ElectionTimeout = times.Election

	// raft allows no election timeout below the leader's lease, so the lease must fit the timeout of early elections.
	c.LeaderLeaseTimeout = times.Early

	// The directory decides which nodes may have a link. The links carry everything else.
	public := n.key.Public()
	join := &membership.JoinList{Nodes: p.Join, Expect: p.BootstrapExpect}
	members := r.memberOptions()
	n.directory = membership.NewDirectory(members, join, n.promises, memberstate.Member{Node: r.options.NodeID,
		Disk: r.dir.Disk(), Client: p.Client, Software: p.Software, EncryptionKey: public})

	n.links = peer.New(peer.Options{Node: r.options.NodeID, Software: p.Software, Identity: p.Identity,
		Disk: r.dir.Disk(), Client: p.Client, VersionMax: p.latest(), EncryptionKey: public[:], Start: start,
		OnRefused: func(node string, err *peer.RefusedError) { n.removal.OnRefused(n.links, node, err) },
		Cluster:   func() string { return cmp.Or(r.View().ClusterID(), n.promises.Known().Cluster) },
		Bootstrap: func() string { return join.Bootstrap(r.node) }, Member: r.checkHello, Features: r.features,
		Handlers: linkHandlers(r), Dial: p.Dial, Logger: log, Audit: p.Audit, Registerer: r.options.Registerer,
		Handshakes: p.Handshakes, Configured: p.Join})
	n.control = &control.Client{Links: n.links, Node: r.node, Clock: &r.clock}

	n.transport = transport.New(transport.Options{Links: n.links, Node: r.node, Promises: n.promises,
		Address: raftnode.Address(r.options.NodeID, join.Address(r.options.NodeID)), Metrics: r.metrics.transport,
		Trusts: n.directory.Trusts, MayDepose: n.directory.MayDepose, Admit: r.admit, Intercept: p.intercept,
		Logger: c.Logger})
	n.progress = n.transport.Progress()
	n.commits = transport.NewCommitWatch(n.links, r.node.Leader())
	r.fsm.waitWritten = r.node.WaitWritten
	r.fsm.onCommit = n.transport.OnCommit

	// These parts form or join a cluster, and notice when this node was removed from it.
	members.Control = n.control
	n.removal = membership.NewRemoval(members, n.directory, r.dir, r.fail)
	n.bootstrapper = membership.NewBootstrapper(members, join, n.links, r.dir.Disk())
	n.discovery = membership.NewDiscovery(members, n.directory)
	n.registrar = membership.NewRegistrar(members, n.directory, &r.clock, r.changes)

	// These parts watch over a running cluster.
	r.transferer = &leadership.Transferer{Node: r.node, Control: n.control, Progress: n.progress, Logger: log}
	n.health = leadership.NewHealthMonitor(leadership.HealthOptions{Node: r.node, Transferer: r.transferer,
		Control: n.control, Lock: r.changes, Disk: r.disk, Applied: r.fsm.applied, Logger: log,
		WrongClock: func() bool { return r.clocks.Isolates() }, Lag: func() time.Duration { return r.reads.Lag() }})
	n.silence = &leadership.SilenceReporter{Node: r.node, Progress: n.progress, Logger: log}
	n.divergence = divergence.New(divergence.Options{Node: r.node, Links: n.links, View: r.View, History: &r.fsm.history,
		Conflicts: r.metrics.conflicts, Logger: log, Outvoted: r.onOutvoted})
	n.early = &leadership.EarlyElection{Node: r.node, Transport: n.transport, Timeouts: times, Count: r.metrics.hints,
		Scheduler: r.options.Log.Scheduler(), Logger: log}
	n.extender = &leadership.ElectionExtender{Node: r.node, Transport: n.transport, Control: n.control,
		Writes: &r.log.Writes, Timeouts: times, Logger: log}
	n.tickets = ticketkey.New(ticketkey.Options{Node: r.node, View: r.View, Clock: &r.clock,
		Propose: r.ProposeAndWait, Key: n.key, Identity: p.Identity,
		Decrypted: r.metrics.tickets, Logger: log})

	return &peers{transport: n.transport, segments: segmentsync.Dialer(n.links)}, nil
}

// onOutvoted ends a node whose history differs from the majority's. Its data is kept, because it may be the only copy
// of acknowledged records.
func (r *Replica) onOutvoted(why string) {
	err := fmt.Errorf("%w: %s", datadir.ErrDiverged, why)
	r.network.links.Suspend(err) // no vote from now on, even if the rest fails
	if failed := r.dir.MarkDiverged(why); failed != nil {
		r.options.Logger.Warn("the data directory could not be marked as diverged; do not start the node with it again, "+
			"and see docs/runbooks/divergence.md", "error", failed)
	}
	r.fail(err)
}

// memberOptions returns what package membership needs. Control is nil until connect has made it.
func (r *Replica) memberOptions() membership.Options {
	o := membership.Options{Node: r.node, View: r.View, Propose: r.ProposeAndWait, Control: r.network.control,
		Logger: r.options.Logger}
	if p := r.options.Peers; p != nil {
		o.ReplaceLost = p.ReplaceLost
		o.AcceptNew = p.AcceptNew
		o.Audit = cmp.Or(p.Audit, slog.New(slog.DiscardHandler))
	}
	return o
}

// linkHandlers returns the handlers for links that other nodes open. They are closures and not method values, because
// most of the parts do not exist yet when the links are built.
func linkHandlers(r *Replica) map[peer.Key]func(*peer.Conn) {
	n := &r.network
	list := map[peer.Key]func(*peer.Conn){
		transport.RaftLink:   func(c *peer.Conn) { n.transport.Handle(c) },
		transport.CommitLink: func(c *peer.Conn) { n.transport.HandleCommitLink(c) },
		propose.ForwardLink:  func(c *peer.Conn) { r.forwarded.Handle(c) },
		segmentsync.LinkKey:  func(c *peer.Conn) { r.segments.HandleLink(c) },
		readindex.LinkKey:    func(c *peer.Conn) { r.reads.Handle(c) },
		divergence.LinkKey:   func(c *peer.Conn) { n.divergence.Handle(c) },
		control.LinkKey:      func(c *peer.Conn) { control.Serve(c, r.options.Logger, r.handleControl) },
	}

	for _, p := range brokerPurposes {
		list[peer.Key{Group: peer.GroupName, Purpose: p}] = r.brokerLinks.serve
	}
	return list
}

// runNetwork starts the goroutines that serve other nodes until ctx ends. The caller waits for network.work. A node
// without peers starts none.
func (r *Replica) runNetwork(ctx context.Context) {
	n := &r.network
	if n.links == nil {
		return
	}

	run := func(part string, f func() error) {
		n.work.Go(func() {
			if err := f(); err != nil {
				r.options.Logger.Error("a background task of the node has failed; if the node keeps running, restart it",
					"part", part, "error", err)
			}
		})
	}

	run("peer links", func() error { return n.links.Run(ctx) })
	if l := r.options.Peers.Listener; l != nil {
		context.AfterFunc(ctx, func() { l.Close() })
		run("peers", func() error { return n.links.Serve(ctx, l) })
	}

	for _, loop := range []func(context.Context){n.bootstrapper.Run, n.registrar.Run, n.discovery.Run, n.removal.Run,
		n.removal.AnnounceStart, r.reconciler.Run, r.changer.Run, n.promises.Run, n.early.Run, n.health.Run,
		n.silence.Run, n.commits.Run, n.divergence.Run, r.clocks.Run} {
		n.work.Go(func() { loop(ctx) })
	}

	if !r.options.Peers.noExtender {
		n.work.Go(func() { n.extender.Run(ctx) })
	}

	// Each of these two loops needs its own channel, because only one reader gets a signal.
	n.work.Go(func() {
		changed, stop := r.WatchMetadata()
		defer stop()
		n.tickets.Run(ctx, changed)
	})

	n.work.Go(func() {
		changed, stop := r.WatchMetadata()
		defer stop()
		n.directory.RecheckLinks(ctx, changed, n.links)
	})
}

// nodeStart returns what this node tells others of its start: the last entry of its log, or the end of the newest
// sealed segment if there is none after it.
func nodeStart(dir *datadir.Dir, log *raftlog.Log, segments *storage.Log) (s protocol.NodeStart, err error) {
	h, _ := segments.Head()
	s = protocol.NodeStart{Number: dir.Starts(), Run: rand.Text(), Term: h.Point.Term, Last: h.Point.Index}
	_, last, err := log.Bounds()
	if err != nil || last <= s.Last {
		return s, err
	}

	var l raft.Log
	err = log.GetLog(last, &l)
	s.Term, s.Last = l.Term, last
	return s, err
}

// checkServers refuses to run a node of a cluster as a single node. The reverse is how a single node grows.
func checkServers(o *Options, servers []raft.Server) error {
	var ids []string
	for _, s := range servers {
		ids = append(ids, string(s.ID))
	}
	if o.Peers != nil || o.peers != nil || len(ids) == 0 || slices.Equal(ids, []string{o.NodeID}) {
		return nil
	}
	return fmt.Errorf("the data directory belongs to a cluster with the nodes %s; list them in cluster.join",
		strings.Join(ids, ", "))
}
