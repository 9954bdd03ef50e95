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
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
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
	clocks   *logtime.Comparer
	reads    *readindex.Finder

	segments  *segmentsync.Server // serves sealed segments to other nodes
	installer *segmentsync.Installer
	rotator   *retention.Rotator
	retention *retention.Retention
	merger    *retention.Merger
	reclaimer *retention.Reclaimer
	eraser    *retention.Eraser
	archiver  *archiver.Archiver // nil = there is no archive
	records   *tier.Log
	offloader *offloader.Offloader    // nil = there is no archive
	noRoom    atomic.Pointer[refusal] // the last time that admit refused entries

	quotaCheck atomic.Pointer[func(topic.Name) bool] // see SetQuotaCheck
	unchecked  uncheckedBytes
	room       logRoom

	revocationReset atomic.Pointer[revocationReset] // left by `waxwing revoke reset`; nil once it is applied

	changes    leadership.Lock // held while this node, as leader, changes members or transfers leadership
	transferer *leadership.Transferer
	reconciler *membership.Reconciler
	changer    *membership.Changer
	lister     *membership.Lister

	network     network
	brokerLinks brokerLinks

	awaitsVersion atomic.Bool // see Status.AwaitsVersion

	ready    chan struct{} // closed when the log was replayed and the replica can write
	startErr chan error    // cap 1: the error that has ended the start
	stopped  chan struct{} // closed when Shutdown begins
	running  chan struct{} // cap 1: full while Run runs, and once the files are closed
	stopOnce sync.Once
	stopErr  error
}

// Open locks the data folder, opens the raft log and starts raft. Without Options.Peers, an empty folder becomes a
// cluster with this node as its only voter. With peers, an empty node forms or joins a cluster later, during Run.
// Nothing is proposed before Run.
func Open(ctx context.Context, o Options) (*Replica, error) {
	if err := o.setDefaults(); err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}

	r := &Replica{options: o, metrics: newMetrics(o.Registerer), opened: time.Now(), ready: make(chan struct{}),
		startErr: make(chan error, 1), changes: leadership.NewLock(),
		stopped: make(chan struct{}), running: make(chan struct{}, 1)}
	var once sync.Once
	r.fail = func(err error) { once.Do(func() { o.OnFatal(err) }) }

	if err := cmp.Or(r.open(), ctx.Err()); err != nil {
		return nil, errors.Join(fmt.Errorf("open replica: %w", err), r.close())
	}
	return r, nil
}

// open locks the data folder, unless Options.Lock already holds it, opens the raft log, and starts raft. There are two
// logs: r.log has raft's entries, and r.options.Log, which is already open, has the records in segments. After an error
// raft may be running, and the caller must call close.
func (r *Replica) open() error {
	var err error
	r.dir = r.options.Lock
	if r.dir == nil {
		if r.dir, err = datadir.Lock(r.options.Dir, r.options.NodeID); err != nil {
			return err
		}
	}

	if err := r.loadRevocationReset(); err != nil {
		return err
	}

	// The reserve is a file that holds disk space back. It becomes a log file when the disk is full, so that raft can
	// still write the commands that free space.
	dir := r.dir.Raft()
	r.reserve = raftlog.NewReserve(dir, int64(r.options.LogFileBytes))
	if err := r.reserve.Refill(r.options.Log.Space()); err != nil {
		return err
	}

	r.log, err = raftlog.Open(raftlog.Options{Dir: dir, FileBytes: r.options.LogFileBytes, Reserve: r.reserve,
		Sealed: r.options.Log.Head, Keys: r.options.Log.Keys(), Logger: r.options.Logger, OnFatal: r.fail,
		Room: func() error { return r.options.Log.RoomForEntries(0) }, OnAppend: r.metrics.appended})
	if err != nil {
		return err
	}

	// A log that has lost entries must be refused before raft can vote with it.
	if err := r.log.CheckAndSync(); err != nil {
		return err
	}

	// An operator has chosen to skip these entries, because applying them stops the node (docs/runbooks/bad-entry.md).
	skipped, err := r.dir.SkippedEntries()
	if err != nil {
		return err
	}

	// Writing the log in the background only helps a leader that has followers to send to meanwhile.
	several := r.options.Peers != nil
	node := raftnode.Options{ID: r.options.NodeID, SingleNode: r.SingleNode(), Log: r.log, Sealed: r.options.Log.Head,
		AsyncLog: several, CacheEntries: r.options.AppendEntries}

	// Setting AppendEntries asks for bounded memory, so raft must not read far ahead of the state machine either.
	if r.options.AppendEntries > 0 {
		node.PaceRead = r.paceRead
	}
	if several {
		node.WrapLog = r.options.Peers.logs
		node.Committed = func() uint64 { return r.network.promises.CommittedIndex() }
	}

	if r.node, err = raftnode.New(node); err != nil {
		return err
	}

	r.fsm = &fsm{limits: r.options.Limits, machine: state.New(r.options.Limits), skipped: skipped,
		logger: r.options.Logger, log: r.options.Log, raftLog: r.log, metrics: r.metrics,
		active: retention.NewActiveSegment(r.options.SegmentBytes), fail: r.fail, clock: &r.clock,
		leads: r.node.IsLeader, dir: r.dir}

	r.segments = segmentsync.NewServer(r.options.Log, r.options.Logger)
	if err := r.startRaft(); err != nil {
		return err
	}
	if registerer := r.options.Registerer; registerer != nil {
		registerer.MustRegister(newCollector(r))
	}

	// Only cluster/recovery may open a folder whose recovery was interrupted, in order to finish it. It is safe to refuse
	// this late, because the node accepts no links and proposes nothing before Run. Of the two checks, only checkServers
	// needs a running raft, which has loaded the list of members.
	pending, err := RecoveryPending(r.log)
	if pending && !r.options.Recovering {
		err = fmt.Errorf("the data directory belongs to node %s: %w", r.options.NodeID, errRecoveryPending)
	}
	if err != nil {
		return err
	}
	return checkServers(&r.options, r.node.Servers())
}

// startRaft builds and connects the parts of the replica, and then starts raft. raft comes last because it calls the
// state machine and the installer as soon as it runs. The loops of the parts begin later, in Run.
//
// An empty single node becomes a cluster here. Several empty nodes form one later (membership.Bootstrapper).
func (r *Replica) startRaft() (err error) {
	conf := raftConfig(r.options.NodeID)
	conf.MaxAppendEntries = cmp.Or(r.options.AppendEntries, conf.MaxAppendEntries)
	conf.Logger = raftlog.HCLogger(r.options.Logger)

	n := &r.network
	log := r.options.Logger

	// Choose raft's transport: links to real peers, the transport of a test, or one in memory for a single node.
	// With real peers, connect replaces the transferer. Without peers the parts in n stay nil; the methods of these
	// parts that are used below accept a nil receiver.
	r.transferer = &leadership.Transferer{Node: r.node, Logger: r.options.Logger}
	raftPeers := r.options.peers
	timeOptions := logtime.Options{Clock: &r.clock, Node: r.node, WallClock: r.options.WallClock,
		Propose: r.ProposeAndWait, Logger: log}
	switch {
	case r.options.Peers != nil:
		if raftPeers, err = r.connect(conf); err != nil {
			return err
		}
		timeOptions.AheadMs = n.control.ClockAheadMs
		timeOptions.ClockOf = n.control.ClockOf
	case raftPeers == nil:
		raftPeers = singlePeers(conf, cmp.Or(r.options.Election, singleElection))
	}

	// The write path: the queue gathers commands, and passes them to the appender or forwards them to the leader.
	r.room.log = r.log
	appender := &appender{node: r.node, view: r.View, clock: &r.clock, metrics: r.metrics, logger: log,
		conflict: n.divergence.Conflict, room: &r.room}
	forwarding := propose.NewMetrics(r.options.Registerer)
	var distance func() time.Duration
	if n.progress != nil {
		distance = n.progress.Distance
	}
	r.queue = propose.NewQueue(propose.Options{Leader: r.node.Leader(), Links: n.links, Check: appender.check,
		Append: appender.append, CurrentAuth: r.fsm.authVersion, BytesMax: r.options.QueueBytes, Logger: log,
		Metrics: forwarding, Distance: distance})
	r.forwarded = propose.ForwardServer{Propose: r.Propose, AwaitReady: r.node.Leader().AwaitReady,
		CurrentAuth: r.fsm.authVersion, CheckSpace: r.CheckSpace, MayForward: r.mayForward, Logger: log, Metrics: forwarding}
	if n.transport != nil {
		r.forwarded.IsReplicating = n.transport.IsReplicating
	}

	// The stall monitor needs the queue, the queue needs the appender, and the appender needs both. So the appender is
	// completed last.
	r.stall = &stallMonitor{writes: &r.log.Writes, rejectAfter: r.options.StallReject, exitAfter: r.options.StallEnd,
		queue: r.queue, links: n.links, stalls: r.metrics.stalls, logger: log, fail: r.fail, raft: r.node.Context()}
	r.stall.working, r.stall.cancel = context.WithCancelCause(r.stall.raft)
	appender.queue = r.queue
	appender.stall = r.stall

	// Log time and linearizable reads.
	r.timeSync = logtime.NewSynchronizer(timeOptions)
	r.clocks = logtime.NewComparer(timeOptions)
	r.reads = readindex.New(readindex.Options{Node: r.node, Progress: n.progress, Links: n.links,
		Clock: &r.clock, CurrentAuth: r.fsm.authVersion, Applied: r.fsm.applied, Logger: log,
		Registerer: r.options.Registerer})

	// Membership.
	members := r.memberOptions()
	r.lister = membership.NewLister(members, &r.clock, r.timeSync, r.nodeFigures)
	r.reconciler = membership.NewReconciler(members, r.transferer, r.changes)
	r.changer = membership.NewChanger(membership.ChangerOptions{Options: members, CurrentAuth: r.fsm.authVersion,
		Reconciler: r.reconciler, Transferer: r.transferer, Lock: r.changes, AcceptClocks: r.timeSync.AcceptClocks,
		Directory: n.directory, Lister: r.lister, Stopped: r.stopped})

	// Sealed segments are raft's snapshots: the log is trimmed after each seal, and a node that is too far behind installs
	// the leader's segments. Unarchived is a closure because the archiver is built further down.
	trimmer := &retention.LogTrimmer{Log: r.options.Log, RaftLog: r.log, Node: r.node, Pin: r.segments.Pin,
		Progress: n.progress, Unarchived: func() uint64 { return r.archiver.FirstNeeded() }}
	r.installer = segmentsync.NewInstaller(segmentsync.Options{Log: r.options.Log, RaftLog: r.log, Node: r.node,
		Applied: r.fsm.applied, TrimLog: trimmer.TrimAll, Dial: raftPeers.segments, Logger: log,
		CheckInstall: n.divergence.CheckInstall, CompareEvery: r.options.CompareEvery, Divergent: r.metrics.divergent})
	r.fsm.installer = r.installer
	r.options.Log.OnSeal(trimmer.Trim)

	// Background work on segments: rotating, retention, merging, tiering, freeing a full disk, and erasing.
	r.rotator = &retention.Rotator{Segment: r.fsm.active, Age: r.options.SegmentAge, Node: r.node, View: r.View,
		EndsEarly: r.options.Log.EndsEarly, Propose: r.ProposeAndWait, Logger: log}
	r.retention = &retention.Retention{Log: r.options.Log, Node: r.node, View: r.View, Clock: &r.clock,
		Propose: r.ProposeAndWait, Reserve: r.reserve, Interval: r.options.RetainEvery, Logger: log}
	forecast := &retention.Forecast{View: r.View, NowMs: r.clock.NowMs,
		Limits: r.options.Log.Scheduler().PublishLimits}
	r.merger = &retention.Merger{Log: r.options.Log, Node: r.node, View: r.View, Propose: r.ProposeAndWait,
		AppliedBytes: r.fsm.replayed.Load, Expiring: forecast.Expiring, Logger: log}
	r.openTier() // sets r.offloader, which the reclaimer and the archiver use
	r.reclaimer = &retention.Reclaimer{Retention: r.retention, Merger: r.merger, Rotator: r.rotator, Trimmer: trimmer,
		Queued: r.queue.Bytes, Others: n.health.OtherDisks, Offloading: r.offloader.Freeing}
	r.eraser = &retention.Eraser{Within: r.options.EraseWithin, Retention: r.retention, Rotator: r.rotator,
		Trimmer: trimmer, DeleteUnused: r.installer.DeleteUnused,
		Submit: func(ctx context.Context, cmd []byte) error {
			auth, _ := r.fsm.authVersion()
			_, _, err := r.SubmitAndWait(ctx, auth, cmd)
			return err
		},
		Cleaning: &retention.Cleaning{Merger: r.merger, View: r.View, NowMs: r.clock.NowMs, Interval: r.options.RetainEvery,
			KeysMax: r.options.CleanerKeys, HasManyAborted: func() bool { return r.fsm.machine.HasManyAborted() },
			HasFullQuota: r.hasFullQuota}}

	if s := r.options.Archive; s != nil {
		r.archiver = archiver.New(archiver.Options{Settings: *s, Node: r.node, Control: n.control, Log: r.options.Log,
			RaftLog: r.log, Skipped: r.fsm.skipped.Contains, Logger: log, View: r.View, NowMs: r.clock.NowMs,
			Applied: r.fsm.applied, AppliedBytes: r.fsm.replayed.Load, WaitApplied: r.fsm.wait, Rotate: r.Rotate,
			ActiveEmpty: r.fsm.active.Empty, ErasureLate: r.eraser.Late, Tier: r.offloader.Lead,
			Prepare: r.offloader.WriteAncestry, Propose: r.ProposeAndWait, Guard: r.offloader.Guard})
	}

	err = r.node.Start(conf, r.fsm, segmentsync.SnapshotStore{Log: r.options.Log, Installer: r.installer,
		Pin: r.segments.Pin}, raftPeers.transport, raftPeers.servers)
	return errors.Join(err, r.fsm.failure) // raft only logs why it could not restore
}

// raftConfig returns raft's settings, which docs/internals/raft.md and storage.md explain.
func raftConfig(node string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(node)
	c.MaxAppendEntries = AppendEntriesDefault
	c.BatchApplyCh = true
	c.SnapshotThreshold = 1 << 62 // never reached: sealed segments are the snapshots
	c.SnapshotInterval = 24 * time.Hour
	c.NoLegacyTelemetry = true
	c.ShutdownOnRemove = false
	return c
}

// Run works until ctx ends or Shutdown is called: it proposes queued commands, replays the log and serves other nodes.
// It returns early, with the error, if a startup step fails.
func (r *Replica) Run(ctx context.Context) error {
	// close waits for this slot, so that it closes no file while a loop still writes.
	select {
	case r.running <- struct{}{}:
		defer func() { <-r.running }()
	default: // Shutdown came first
		r.queue.RejectWaiting(ErrShutdown)
		return nil
	}

	// The network has its own context, so that after Shutdown its loops are stopped last.
	serving, stopServing := context.WithCancel(ctx)
	r.runNetwork(serving)
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-r.stopped:
			stop()
		case <-ctx.Done():
		}
	})

	// These loops run before the node is ready, because the startup steps already propose and read.
	wg.Go(func() { r.queue.Run(ctx) })
	wg.Go(func() { r.stall.run(ctx) })
	wg.Go(func() { r.reads.Run(ctx) })
	wg.Go(func() { r.records.Run(ctx) })
	if !r.options.Recovering {
		wg.Go(func() { r.reclaimer.Run(ctx) }) // a node that starts on a full disk must free space first
	}

	start := startup{options: &r.options, single: r.SingleNode(), node: r.node, fsm: r.fsm, propose: r.ProposeAndWait,
		timeSync: r.timeSync, canRepair: r.installer.CanFetch(), opened: r.opened, failed: make(chan error, 1),
		directory: r.network.directory, resetPolicy: r.resetPolicy, resetRevocations: r.resetRevocations,
		reads: r.reads, awaitsVersion: &r.awaitsVersion}
	wg.Go(func() {
		if err := r.node.Run(ctx, r.catchUpLogTime, start.onBarrierError); err != nil {
			r.fail(err)
		}
	})

	err := start.run(ctx)
	if err != nil {
		r.startErr <- err // for WaitReady
		if ctx.Err() != nil {
			err = nil // it was stopped while it started
		}
	} else {
		if r.network.tickets != nil {
			r.network.tickets.Update() // load the keys before the first client tries to resume a session
		}
		if ctx.Err() == nil {
			close(r.ready)
		}
		r.runLoops(ctx, &wg)
		<-ctx.Done()
	}

	stop()
	wg.Wait()
	stopServing()
	r.network.work.Wait()
	return err
}

// runLoops starts the background work of a replica. During a recovery there is none.
func (r *Replica) runLoops(ctx context.Context, wg *sync.WaitGroup) {
	if r.options.Recovering {
		return
	}

	loops := []func(context.Context){r.log.RunWatermarkSync, r.timeSync.Run, r.rotator.Run, r.retention.Run, r.merger.Run,
		r.eraser.Cleaning.Run, r.eraser.Run, func(ctx context.Context) { r.node.Leader().Lead(ctx, r.eraser.Lead) }}
	loops = append(loops, func(ctx context.Context) { r.node.Appends().RunProbes(ctx, r.log.Probe) })
	if r.installer.CanFetch() {
		loops = append(loops, segmentsync.NewRepairer(r.installer).Run)
	}
	if r.network.links != nil {
		loops = append(loops, func(ctx context.Context) { r.node.Leader().Lead(ctx, r.offerFences) })
	}
	if r.archiver != nil {
		loops = append(loops, r.archiver.Run)
	}

	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
}

// Rotate ends the active segment, if this node leads, and returns once that is applied.
func (r *Replica) Rotate(ctx context.Context) error { return r.rotator.Rotate(ctx) }

// View is the state as last applied: an immutable snapshot.
func (r *Replica) View() *state.View { return r.fsm.machine.View() }

// WaitApplied returns when the entry of an index is applied and its batches are readable.
func (r *Replica) WaitApplied(ctx context.Context, index uint64) error {
	if r.fsm.applied() >= index {
		return nil
	}
	defer r.WatchCommits()()
	return r.fsm.wait(ctx, index)
}

// ReadIndex returns the entry that a node must have applied so that a read there is linearizable: everything that was
// acknowledged before the call is at or below it. Concurrent calls share one request to the leader. Without a majority
// it fails within 10 s, with ErrUnconfirmed.
func (r *Replica) ReadIndex(ctx context.Context) (uint64, error) {
	p, err := r.reads.Get(ctx)
	return p.Index, err
}

// ConfirmAuthVersion returns nil if auth names the cluster's newest policy and revocation list at the time of the call.
// It returns ErrStaleAuth if a newer one is in force, and another error if no leader answered in time. A single node
// only checks that it leads.
func (r *Replica) ConfirmAuthVersion(ctx context.Context, auth AuthVersion) error {
	if r.SingleNode() {
		if !r.node.Leader().AwaitReady(ctx) {
			return ErrNotLeader
		}
		return nil
	}

	p, err := r.reads.Get(ctx)
	if err == nil && auth.OlderThan(p.AuthVersion) {
		err = ErrStaleAuth
	}
	return err
}

// WatchCommits makes the leader send this node the commit index at once, until stop is called.
func (r *Replica) WatchCommits() (stop func()) {
	if r.network.commits == nil {
		return func() {}
	}
	return r.network.commits.Begin()
}

// Uses is state.Machine.Uses.
func (r *Replica) Uses(topics, partitions int) []apply.Use {
	return r.fsm.machine.Uses(topics, partitions, r.LogTimeMs())
}

// ErasedJobs is retention.Eraser.ErasedJobs.
func (r *Replica) ErasedJobs() map[topic.GroupID]retention.ErasedJobs { return r.eraser.ErasedJobs() }

// SetRunningJobs is retention.Eraser.SetRunningJobs.
func (r *Replica) SetRunningJobs(running retention.RunningJobs) { r.eraser.SetRunningJobs(running) }

// KafkaRoom is state.Machine.KafkaRoom.
func (r *Replica) KafkaRoom() int { return r.fsm.machine.KafkaRoom() }

// KafkaShareOf is state.Machine.KafkaShareOf.
func (r *Replica) KafkaShareOf(c *producerstate.Publish) producerstate.KafkaShare {
	return r.fsm.machine.KafkaShareOf(c, r.LogTimeMs())
}

// IsRepeat is state.Machine.IsRepeat.
func (r *Replica) IsRepeat(a *producerstate.PublishAttempt) bool { return r.fsm.machine.IsRepeat(a) }

// KafkaProducers is state.Machine.KafkaProducers.
func (r *Replica) KafkaProducers(id topic.PartitionID) []state.ProducerState {
	return r.fsm.machine.KafkaProducers(id)
}

// LogTimeMs returns log time, unix ms. Times in the log may be compared only with it, on any node.
func (r *Replica) LogTimeMs() int64 { return r.clock.NowMs() }

// WatchMetadata returns a channel that gets a signal after topics, policy or revocations changed: look
// at View then. Several changes may share a signal. cancel ends it.
func (r *Replica) WatchMetadata() (changed <-chan struct{}, cancel func()) { return r.fsm.watch() }

// Leadership returns the source that says which node leads.
func (r *Replica) Leadership() *leader.Source { return r.node.Leader() }

// Leader returns the ID of the leader, "" if there is none, and says whether it is this node.
func (r *Replica) Leader() (id string, self bool) {
	l := r.node.Leader().Get()
	return l.ID, l.Self
}

// IsLeader says whether this node leads and has applied everything that earlier leaders committed. It never waits.
func (r *Replica) IsLeader() bool { return r.node.Leader().Get().Ready }

// ElectionTimeout returns PeerOptions.Election, or its default on a single node.
func (r *Replica) ElectionTimeout() time.Duration {
	if r.options.Peers == nil {
		return ElectionDefault
	}
	return r.options.Peers.Election
}

// SingleNode says that the cluster has no other node: nobody else changes its state.
func (r *Replica) SingleNode() bool { return r.options.Peers == nil && r.options.peers == nil }

// WaitReady waits until the log was replayed and writes are possible.
func (r *Replica) WaitReady(ctx context.Context) error {
	select {
	case <-r.ready:
		return nil
	case err := <-r.startErr:
		r.startErr <- err // put it back for other callers
		return err
	case <-r.Removed():
		return datadir.ErrRemoved
	case <-r.stopped:
		return ErrShutdown
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Shutdown stops proposing, stops raft, waits until Run has returned and closes the log. Commands in flight get an
// answer first. It gives up when ctx ends.
func (r *Replica) Shutdown(ctx context.Context) error {
	r.stopOnce.Do(func() {
		close(r.stopped)
		r.queue.Close()

		done := make(chan error, 1)
		go func() {
			r.TransferLeadership(ctx)
			err := r.close()
			if p := r.options.Peers; p != nil && p.Listener != nil {
				_ = p.Listener.Close() // it is closed already, unless Run has not begun
			}
			done <- err
		}()

		select {
		case r.stopErr = <-done:
		case <-ctx.Done():
			r.stopErr = fmt.Errorf("shut down replica: %w", context.Cause(ctx))
		}
	})
	return r.stopErr
}

// ChangeMembers makes the leader change members or transfer leadership. auth names the policy and revocation list that
// allowed the request. Repeating a request is safe. Errors are *ChangeError and *OutcomeError.
func (r *Replica) ChangeMembers(ctx context.Context, auth AuthVersion, c *protocol.MemberChange) (index uint64,
	err error) {
	return r.changer.Change(ctx, auth, c)
}

// Members returns all nodes that this one knows, by ID, with their current figures. A node that does not answer within
// 2 s has none.
func (r *Replica) Members(ctx context.Context) *protocol.Cluster {
	c := r.lister.List(ctx)
	c.Advice = cmp.Or(r.Advice(), c.Advice)
	describeFences(c, r.View())
	return c
}

// Advice says what an admin must do about lost disks that the cluster cannot replace; "" if there are none.
func (r *Replica) Advice() string { return r.network.directory.Advice() }

// Votes reports whether this node is a voter. A node that has come back with a new disk is not.
func (r *Replica) Votes() bool {
	if r.network.directory == nil {
		return true
	}
	_, voter := r.network.directory.IsMember(r.options.NodeID, r.dir.Disk())
	return voter
}

// Removed is closed when this node knows that it was removed, and should end.
func (r *Replica) Removed() <-chan struct{} {
	if r.network.removal == nil { // single node
		return nil
	}
	return r.network.removal.Removed()
}

// LeaderClient returns the address at which clients reach the leader, "" if it is not known.
func (r *Replica) LeaderClient() string {
	leader, _ := r.Leader()
	if r.IsRevoked(leader) { // Its links are closed, but the election takes a moment.
		return ""
	}

	m, _ := r.View().Member(leader)
	return m.Client
}

// Stalled says whether this node is one of several, and its disk does not answer.
func (r *Replica) Stalled() bool { return r.network.links != nil && r.stall.isStalled() }

// IsSlowFollower reports whether this node's disk is slow, and clearly slower than the leader's. Its readers would fall
// further and further behind.
func (r *Replica) IsSlowFollower() bool { return r.network.health.IsSlowFollower() }

// IsLagging reports whether this voter is far behind a leader that is not, whatever the cause. Its clients would get
// old data or none, so they should use another node. The node measures its lag only while ConfirmAuthVersion is called.
func (r *Replica) IsLagging() bool { return r.network.health.IsLagging() }

// TransferLeadership makes another node lead, if this one does and there are others. It returns once this node knows
// the new leader, and gives up after 3 s or when ctx ends. Meanwhile this node continues to serve.
func (r *Replica) TransferLeadership(ctx context.Context) { r.transferer.StepDown(ctx) }

// close ends what open started, in reverse order. Parts are nil if open failed before it built them.
func (r *Replica) close() error {
	r.options.Log.Unblock() // raft waits for the state machine

	var errs []error
	if r.installer != nil {
		r.installer.Close()
	}
	if r.segments != nil {
		r.segments.Close()
	}

	// raft's shutdown waits for its requests. Closing the links first makes them fail at once.
	if n := &r.network; n.transport != nil {
		errs = append(errs, n.transport.Close(), n.links.Shutdown(context.Background()))
	}

	if r.node != nil {
		errs = append(errs, r.node.Shutdown())
	}

	// Wait until Run has returned, because its loops write files. raft had to end first: some loops wait for it.
	r.running <- struct{}{}

	if r.network.promises != nil {
		errs = append(errs, r.network.promises.Save())
	}
	if r.log != nil {
		errs = append(errs, r.log.Close())
	}
	if r.dir != nil && r.options.Lock == nil {
		errs = append(errs, r.dir.Close())
	}
	return errors.Join(errs...)
}
