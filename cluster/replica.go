package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/archiver"
	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/membership"
	"github.com/waxwing-mq/waxwing/cluster/internal/offloader"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/readindex"
	"github.com/waxwing-mq/waxwing/cluster/internal/retention"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Replica is this node's copy of the replicated log and its state machine. Make it with Open, keep it going with Run.
// Its methods may be used by many goroutines.
type Replica struct {
	options Options
	metrics *metrics
	opened  time.Time
	fail    func(error) // ends the process

	dir     *datadir.Dir
	log     *raftlog.Log
	reserve *raftlog.Reserve
	node    *raftnode.Node
	fsm     *fsm

	queue     *propose.Queue
	forwarded propose.ForwardServer
	stall     *stallMonitor

	clock    logtime.Clock
	timeSync *logtime.Synchronizer
	reads    *readindex.Finder

	segments  *segmentsync.Server // to other nodes
	installer *segmentsync.Installer
	rotator   *retention.Rotator
	retention *retention.Retention
	merger    *retention.Merger
	reclaimer *retention.Reclaimer
	eraser    *retention.Eraser
	archiver  *archiver.Archiver // nil = there is no archive
	records   *tier.Log
	offloader *offloader.Offloader    // nil = there is no archive
	noRoom    atomic.Pointer[refusal] // the last one
	unchecked unchecked

	revocationReset atomic.Pointer[state.RevokeSince] // of `waxwing revoke reset`, until it is applied

	changes    leadership.Lock // held while this node, as leader, changes members or transfers leadership
	transferer *leadership.Transferer
	reconciler *membership.Reconciler
	changer    *membership.Changer
	lister     *membership.Lister

	network     network
	brokerLinks brokerLinks

	ready    chan struct{} // closed when the log was replayed and the replica can write
	refused  chan error    // cap 1: why it never will
	stopped  chan struct{} // closed when Shutdown begins
	running  chan struct{} // cap 1: full while Run runs, and once the files are closed
	stopOnce sync.Once
	stopErr  error
}

// Open locks the data folder, opens the raft log and starts raft; an empty folder becomes
// a cluster with this node as its only voter. Nothing is proposed before Run.
func Open(ctx context.Context, o Options) (*Replica, error) {
	if err := o.setDefaults(); err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	g := &Replica{options: o, metrics: newMetrics(o.Registerer), opened: time.Now(), ready: make(chan struct{}),
		refused: make(chan error, 1), changes: leadership.NewLock(),
		stopped: make(chan struct{}), running: make(chan struct{}, 1)}
	var once sync.Once
	g.fail = func(err error) { once.Do(func() { o.OnFatal(err) }) }
	if err := cmp.Or(g.open(), ctx.Err()); err != nil {
		return nil, errors.Join(fmt.Errorf("open replica: %w", err), g.close())
	}
	return g, nil
}

// open builds the chain folder -> log -> raft.
func (g *Replica) open() error {
	var err error
	g.dir = g.options.Lock
	if g.dir == nil {
		if g.dir, err = datadir.Lock(g.options.Dir, g.options.NodeID); err != nil {
			return err
		}
	}
	if err := g.loadRevocationReset(); err != nil {
		return err
	}
	dir := g.dir.Raft()
	g.reserve = raftlog.NewReserve(dir, int64(g.options.LogFileBytes))
	if err := g.reserve.Refill(g.options.Log.Space()); err != nil {
		return err
	}
	if g.log, err = raftlog.Open(raftlog.Options{Dir: dir, FileBytes: g.options.LogFileBytes, Reserve: g.reserve,
		Sealed: g.options.Log.Head, Keys: g.options.Log.Keys(), Logger: g.options.Logger, OnFatal: g.fail,
		Room: func() error { return g.options.Log.RoomForEntries(0) }, OnAppend: g.metrics.appended}); err != nil {
		return err
	}
	if err := g.log.CheckAndSync(); err != nil {
		return err
	}
	skipped, err := g.dir.SkippedEntries()
	if err != nil {
		return err
	}
	several := g.options.Peers != nil
	node := raftnode.Options{ID: g.options.NodeID, SingleNode: g.SingleNode(), Log: g.log, Sealed: g.options.Log.Head,
		AsyncLog: several, CacheEntries: g.options.AppendEntries}
	if g.options.AppendEntries > 0 {
		node.PaceRead = g.paceRead
	}
	if several {
		node.WrapLog = g.options.Peers.logs
		node.Committed = func() uint64 { return g.network.promises.CommittedIndex() }
	}
	if g.node, err = raftnode.New(node); err != nil {
		return err
	}
	g.fsm = &fsm{limits: g.options.Limits, machine: state.New(g.options.Limits), skipped: skipped,
		logger: g.options.Logger, log: g.options.Log, raftLog: g.log, metrics: g.metrics,
		active: retention.NewActiveSegment(g.options.SegmentBytes), fail: g.fail, clock: &g.clock,
		leads: g.node.IsLeader, dir: g.dir}
	g.segments = segmentsync.NewServer(g.options.Log, g.options.Logger)
	if err := g.startRaft(); err != nil {
		return err
	}
	if r := g.options.Registerer; r != nil {
		r.MustRegister(newFigures(g))
	}
	pending, err := RecoveryPending(g.log)
	if pending && !g.options.Recovering {
		err = fmt.Errorf("the data folder is of node %s: %w", g.options.NodeID, errRecoveryPending)
	}
	if err != nil {
		return err
	}
	return checkServers(&g.options, g.node.Servers())
}

// startRaft connects the parts and starts raft, which begins a cluster if this is an empty single node. Several empty
// nodes begin one later (membership.Bootstrapper).
func (g *Replica) startRaft() (err error) {
	conf := raftConfig(g.options.NodeID)
	conf.MaxAppendEntries = cmp.Or(g.options.AppendEntries, conf.MaxAppendEntries)
	conf.Logger = raftlog.HCLogger(g.options.Logger)
	g.transferer = &leadership.Transferer{Node: g.node, Logger: g.options.Logger}
	p := g.options.peers
	n := &g.network
	log := g.options.Logger
	timeOptions := logtime.Options{Clock: &g.clock, Node: g.node, WallClock: g.options.WallClock,
		Propose: g.ProposeAndWait, Logger: log}
	switch {
	case g.options.Peers != nil:
		if p, err = g.connect(conf); err != nil {
			return err
		}
		timeOptions.AheadMs = n.control.ClockAheadMs
	case p == nil:
		p = singlePeers(conf, cmp.Or(g.options.Election, singleElection))
	}
	appender := &appender{node: g.node, view: g.View, clock: &g.clock, metrics: g.metrics, logger: log,
		conflict: n.divergence.Conflict}
	forwarding := propose.NewMetrics(g.options.Registerer)
	var distance func() time.Duration
	if n.progress != nil {
		distance = n.progress.Distance
	}
	g.queue = propose.NewQueue(propose.Options{Leader: g.node.Leader(), Links: n.links, Check: appender.check,
		Append: appender.append, CurrentAuth: g.fsm.authVersion, BytesMax: g.options.QueueBytes, Logger: log,
		Metrics: forwarding, Distance: distance})
	g.forwarded = propose.ForwardServer{Propose: g.Propose, AwaitReady: g.node.Leader().AwaitReady,
		CurrentAuth: g.fsm.authVersion, CheckSpace: g.CheckSpace, MayForward: g.mayForward, Logger: log, Metrics: forwarding}
	g.stall = &stallMonitor{writes: &g.log.Writes, reject: g.options.StallReject, end: g.options.StallEnd,
		queue: g.queue, links: n.links, stalls: g.metrics.stalls, logger: log, fail: g.fail, raft: g.node.Context()}
	g.stall.working, g.stall.cancel = context.WithCancelCause(g.stall.raft)
	appender.queue = g.queue
	appender.stall = g.stall
	g.timeSync = logtime.NewSynchronizer(timeOptions)
	g.reads = readindex.New(readindex.Options{Node: g.node, Progress: n.progress, Links: n.links,
		CurrentAuth: g.fsm.authVersion, Applied: g.fsm.applied, Logger: log, Registerer: g.options.Registerer})

	members := g.memberOptions()
	g.lister = membership.NewLister(members, &g.clock, g.timeSync, g.figures)
	g.reconciler = membership.NewReconciler(members, g.transferer, g.changes)
	g.changer = membership.NewChanger(membership.ChangerOptions{Options: members, CurrentAuth: g.fsm.authVersion,
		Reconciler: g.reconciler, Transferer: g.transferer, Lock: g.changes, AcceptClocks: g.timeSync.AcceptClocks,
		Directory: n.directory, Lister: g.lister, Stopped: g.stopped})

	trimmer := &retention.LogTrimmer{Log: g.options.Log, RaftLog: g.log, Node: g.node, Pin: g.segments.Pin,
		Progress: n.progress, Unarchived: func() uint64 { return g.archiver.FirstNeeded() }}
	g.installer = segmentsync.NewInstaller(segmentsync.Options{Log: g.options.Log, RaftLog: g.log, Node: g.node,
		Applied: g.fsm.applied, TrimLog: trimmer.TrimAll, Dial: p.segments, Logger: log,
		CheckInstall: n.divergence.CheckInstall, CompareEvery: g.options.CompareEvery, Divergent: g.metrics.divergent})
	g.fsm.installer = g.installer
	g.options.Log.OnSeal(trimmer.Trim)
	g.rotator = &retention.Rotator{Segment: g.fsm.active, Age: g.options.SegmentAge, Node: g.node, View: g.View,
		EndsEarly: g.options.Log.EndsEarly, Propose: g.ProposeAndWait, Logger: log}
	g.retention = &retention.Retention{Log: g.options.Log, Node: g.node, View: g.View, Clock: &g.clock,
		Propose: g.ProposeAndWait, Reserve: g.reserve, Interval: g.options.RetainEvery, Logger: log}
	forecast := &retention.Forecast{View: g.View, NowMs: g.clock.NowMs,
		Limits: g.options.Log.Scheduler().PublishLimits}
	g.merger = &retention.Merger{Log: g.options.Log, Node: g.node, View: g.View, Propose: g.ProposeAndWait,
		AppliedBytes: g.fsm.replayed.Load, Expiring: forecast.Expiring, Logger: log}
	g.openTier()
	g.reclaimer = &retention.Reclaimer{Retention: g.retention, Merger: g.merger, Rotator: g.rotator, Trimmer: trimmer,
		Queued: g.queue.Bytes, Others: n.health.OtherDisks, Offloading: g.offloader.Freeing}
	g.eraser = &retention.Eraser{Within: g.options.EraseWithin, Retention: g.retention, Rotator: g.rotator,
		Trimmer: trimmer, DeleteUnused: g.installer.DeleteUnused,
		Submit: func(ctx context.Context, cmd []byte) error {
			auth, _ := g.fsm.authVersion()
			_, _, err := g.SubmitAndWait(ctx, auth, cmd)
			return err
		},
		Cleaning: &retention.Cleaning{Merger: g.merger, View: g.View, NowMs: g.clock.NowMs, Interval: g.options.RetainEvery,
			KeysMax: g.options.CleanerKeys, HasManyAborted: func() bool { return g.fsm.machine.HasManyAborted() }}}
	if s := g.options.Archive; s != nil {
		g.archiver = archiver.New(archiver.Options{Settings: *s, Node: g.node, Control: n.control, Log: g.options.Log,
			RaftLog: g.log, Skipped: g.fsm.skipped.Contains, Logger: log, View: g.View, NowMs: g.clock.NowMs,
			Applied: g.fsm.applied, AppliedBytes: g.fsm.replayed.Load, WaitApplied: g.fsm.wait, Rotate: g.Rotate,
			ActiveEmpty: g.fsm.active.Empty, ErasureLate: g.eraser.Late, Tier: g.offloader.Lead,
			Prepare: g.offloader.WriteLineage, Propose: g.ProposeAndWait, Guard: g.offloader.Guard})
	}

	err = g.node.Start(conf, g.fsm, segmentsync.SnapshotStore{Log: g.options.Log, Installer: g.installer,
		Pin: g.segments.Pin}, p.transport, p.servers)
	return errors.Join(err, g.fsm.broken) // raft only logs why it could not restore
}

// raftConfig is docs/internals/design.md section 8.
func raftConfig(node string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(node)
	c.MaxAppendEntries = AppendEntriesDefault
	c.BatchApplyCh = true
	c.SnapshotThreshold = 1 << 62
	c.SnapshotInterval = 24 * time.Hour
	c.NoLegacyTelemetry = true
	c.ShutdownOnRemove = false
	return c
}

// Run works until ctx ends or Shutdown is called: it proposes queued commands, replays the log and serves other nodes.
func (g *Replica) Run(ctx context.Context) error {
	select {
	case g.running <- struct{}{}:
		defer func() { <-g.running }()
	default: // Shutdown came first
		g.queue.RejectWaiting(ErrShutdown)
		return nil
	}
	serving, stopServing := context.WithCancel(ctx)
	g.runNetwork(serving)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-g.stopped:
			stop()
		case <-ctx.Done():
		}
	})
	wg.Go(func() { g.queue.Run(ctx) })
	wg.Go(func() { g.stall.run(ctx) })
	wg.Go(func() { g.reads.Run(ctx) })
	wg.Go(func() { g.records.Run(ctx) })
	if !g.options.Recovering {
		wg.Go(func() { g.reclaimer.Run(ctx) }) // a start may need the space
	}
	start := startup{options: &g.options, single: g.SingleNode(), node: g.node, fsm: g.fsm, propose: g.ProposeAndWait,
		timeSync: g.timeSync, canRepair: g.installer.CanFetch(), opened: g.opened, failed: make(chan error, 1),
		directory: g.network.directory, resetPolicy: g.resetPolicy, resetRevocations: g.resetRevocations}
	wg.Go(func() {
		if err := g.node.Run(ctx, start.onBarrierError); err != nil {
			g.fail(err)
		}
	})
	err := start.run(ctx)
	if err != nil {
		g.refused <- err
		if ctx.Err() != nil {
			err = nil // it was stopped while it started
		}
	} else {
		if g.network.tickets != nil {
			g.network.tickets.Update() // before a client comes back with a ticket
		}
		if ctx.Err() == nil {
			close(g.ready)
		}
		g.runLoops(ctx, &wg)
		<-ctx.Done()
	}
	stop()
	wg.Wait()
	stopServing()
	g.network.work.Wait()
	return err
}

// runLoops starts the background work of a replica. During a recovery there is none.
func (g *Replica) runLoops(ctx context.Context, wg *sync.WaitGroup) {
	if g.options.Recovering {
		return
	}
	loops := []func(context.Context){g.log.RunMark, g.timeSync.Run, g.rotator.Run, g.retention.Run, g.merger.Run,
		g.eraser.Cleaning.Run, g.eraser.Run, func(ctx context.Context) { g.node.Leader().Lead(ctx, g.eraser.Lead) }}
	if g.installer.CanFetch() {
		loops = append(loops, segmentsync.NewRepairer(g.installer).Run)
	}
	if g.network.links != nil {
		loops = append(loops, func(ctx context.Context) { g.node.Leader().Lead(ctx, g.offerFences) })
	}
	if g.archiver != nil {
		loops = append(loops, g.archiver.Run)
	}
	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
}

// Rotate ends the active segment, if this node leads, and returns once that is applied.
func (g *Replica) Rotate(ctx context.Context) error { return g.rotator.Rotate(ctx) }

// View is the state as last applied: an immutable snapshot.
func (g *Replica) View() *state.View { return g.fsm.machine.View() }

// WaitApplied returns when the entry of an index is applied and its batches are readable.
func (g *Replica) WaitApplied(ctx context.Context, index uint64) error {
	if g.fsm.applied() >= index {
		return nil
	}
	defer g.WatchCommits()()
	return g.fsm.wait(ctx, index)
}

// ReadIndex returns the entry that a node must have applied so that a read there is linearizable: everything that was
// acknowledged before the call is at or below it. Calls at the same time share a search. Without a majority it fails
// within 10 s, with ErrUnconfirmed.
func (g *Replica) ReadIndex(ctx context.Context) (uint64, error) {
	p, err := g.reads.Get(ctx)
	return p.Index, err
}

// ConfirmAuthVersion returns nil if no newer policy or revocation list than j was in force in the cluster at the time
// of the call, ErrStaleAuth if there was one, and another error if no leader answered in time. A single node only
// checks that it leads.
func (g *Replica) ConfirmAuthVersion(ctx context.Context, j AuthVersion) error {
	if g.SingleNode() {
		if !g.node.Leader().AwaitReady(ctx) {
			return ErrNotLeader
		}
		return nil
	}
	p, err := g.reads.Get(ctx)
	if err == nil && j.OlderThan(p.AuthVersion) {
		err = ErrStaleAuth
	}
	return err
}

// WatchCommits makes the leader send this node the commit index at once, until stop is called.
func (g *Replica) WatchCommits() (stop func()) {
	if g.network.commits == nil {
		return func() {}
	}
	return g.network.commits.Begin()
}

// Uses is state.Machine.Uses.
func (g *Replica) Uses(topics, partitions int) []state.Use {
	return g.fsm.machine.Uses(topics, partitions)
}

// KafkaProducers is state.Machine.KafkaProducers.
func (g *Replica) KafkaProducers(id topic.PartitionID) []state.ProducerState {
	return g.fsm.machine.KafkaProducers(id)
}

// LogTimeMs returns log time, unix ms. Times in the log may be compared only with it, on any node.
func (g *Replica) LogTimeMs() int64 { return g.clock.NowMs() }

// WatchMetadata returns a channel that gets a signal after topics, policy or revocations changed: look
// at View then. Several changes may share a signal. cancel ends it.
func (g *Replica) WatchMetadata() (changed <-chan struct{}, cancel func()) { return g.fsm.watch() }

// Leadership is the source for who leads.
func (g *Replica) Leadership() *leader.Source { return g.node.Leader() }

// Leader returns the ID of the leader, "" if there is none, and says whether it is this node.
func (g *Replica) Leader() (id string, self bool) {
	l := g.node.Leader().Get()
	return l.ID, l.Self
}

// IsLeader says whether this node leads and has applied everything that earlier leaders committed. It never waits.
func (g *Replica) IsLeader() bool { return g.node.Leader().Get().Ready }

// ElectionTimeout is Peers.Election.
func (g *Replica) ElectionTimeout() time.Duration {
	if g.options.Peers == nil {
		return ElectionDefault
	}
	return g.options.Peers.Election
}

// SingleNode says that the cluster has no other node: nobody else changes its state.
func (g *Replica) SingleNode() bool { return g.options.Peers == nil && g.options.peers == nil }

// WaitReady waits until the log was replayed and writes are possible.
func (g *Replica) WaitReady(ctx context.Context) error {
	select {
	case <-g.ready:
		return nil
	case err := <-g.refused:
		g.refused <- err
		return err
	case <-g.Removed():
		return datadir.ErrRemoved
	case <-g.stopped:
		return ErrShutdown
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Shutdown stops proposing, stops raft, waits until Run has returned and closes the log. Commands in flight get an
// answer first. It gives up when ctx ends.
func (g *Replica) Shutdown(ctx context.Context) error {
	g.stopOnce.Do(func() {
		close(g.stopped)
		g.queue.Close()
		done := make(chan error, 1)
		go func() {
			g.TransferLeadership(ctx)
			done <- g.close()
		}()
		select {
		case g.stopErr = <-done:
		case <-ctx.Done():
			g.stopErr = fmt.Errorf("shut down replica: %w", context.Cause(ctx))
		}
	})
	return g.stopErr
}

// ChangeMembers makes the leader change members or transfer leadership. j are the versions under which the request was
// allowed. It may be repeated. Errors are *ChangeError and *OutcomeError.
func (g *Replica) ChangeMembers(ctx context.Context, j AuthVersion, c *protocol.MemberChange) (index uint64,
	err error) {
	return g.changer.Change(ctx, j, c)
}

// Members returns all nodes that this one knows, by ID, with their current figures. A node that does not answer within
// 2 s has none.
func (g *Replica) Members(ctx context.Context) *protocol.Cluster {
	c := g.lister.List(ctx)
	c.Advice = cmp.Or(g.Advice(), c.Advice)
	describeFences(c, g.View())
	return c
}

// Advice says what an admin must do about lost disks that the cluster cannot replace; "" if there are none.
func (g *Replica) Advice() string { return g.network.directory.Advice() }

// Votes says whether this node has a vote with its disk.
func (g *Replica) Votes() bool {
	if g.network.directory == nil {
		return true
	}
	_, voter := g.network.directory.IsMember(g.options.NodeID, g.dir.Disk())
	return voter
}

// Removed is closed when this node knows that it was removed, and should end.
func (g *Replica) Removed() <-chan struct{} {
	if g.network.removal == nil { // single node
		return nil
	}
	return g.network.removal.Removed()
}

// LeaderClient returns the address at which clients reach the leader, "" if it is not known.
func (g *Replica) LeaderClient() string {
	leader, _ := g.Leader()
	m, _ := g.View().Member(leader)
	return m.Client
}

// Stalled says whether this node is one of several, and its disk does not answer.
func (g *Replica) Stalled() bool { return g.network.links != nil && g.stall.isStalled() }

// TransferLeadership makes another node lead, if this one does and there are others. It returns once this node knows
// the new leader, and gives up after 3 s or when ctx ends. Meanwhile this node continues to serve.
func (g *Replica) TransferLeadership(ctx context.Context) { g.transferer.StepDown(ctx) }

// close ends what open started, in reverse.
func (g *Replica) close() error {
	var errs []error
	if g.installer != nil {
		g.installer.Close()
	}
	if g.segments != nil {
		g.segments.Close()
	}
	if n := &g.network; n.transport != nil { // before raft, which waits for its requests to end
		errs = append(errs, n.transport.Close(), n.links.Shutdown(context.Background()))
	}
	if g.node != nil {
		errs = append(errs, g.node.Shutdown())
	}
	g.running <- struct{}{} // the loops of Run write files, too; raft ended first, because some wait for it
	if g.network.promises != nil {
		errs = append(errs, g.network.promises.Save())
	}
	if g.log != nil {
		errs = append(errs, g.log.Close())
	}
	if g.dir != nil && g.options.Lock == nil {
		errs = append(errs, g.dir.Close())
	}
	return errors.Join(errs...)
}
