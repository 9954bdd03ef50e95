package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/storage"
)

// logCacheEntries is the default of Options.CacheEntries.
const logCacheEntries = 64

// Options of a Node.
type Options struct {
	ID         string
	SingleNode bool                        // the cluster has no other node
	Log        *raftlog.Log                // entries, term and vote
	Sealed     func() (storage.Head, bool) // the newest sealed segment

	// AsyncLog lets the leader send entries while it writes them (raftlog.Async). The transport must then limit each
	// commit index that it sends to DurableIndex.
	AsyncLog bool

	CacheEntries int                // how many of the newest entries are sent to followers from memory
	PaceRead     func(index uint64) // called before raft reads an entry, and may block; may be nil

	// Committed returns an index that is known to be committed. It may be nil.
	Committed func() uint64

	WrapLog func(raft.LogStore) raft.LogStore // for tests: a log between raft and Log
}

// Node is raft on this node. Its methods may be used by many goroutines.
type Node struct {
	options Options
	logs    raft.LogStore
	timed   *raftlog.Timed
	async   *raftlog.Async // nil without Options.AsyncLog

	raft    atomic.Pointer[raft.Raft]
	started chan struct{}   // closed when Start has ended
	ctx     context.Context // see Context
	stop    context.CancelCauseFunc

	leader     leader.Source
	announcing sync.Mutex    // One announce at a time.
	readyTerm  atomic.Uint64 // the last term in which a barrier succeeded
}

// New makes a node without starting raft.
func New(o Options) (*Node, error) {
	n := &Node{options: o, started: make(chan struct{})}
	n.ctx, n.stop = context.WithCancelCause(context.Background())
	cache, err := raft.NewLogCache(cmp.Or(o.CacheEntries, logCacheEntries), o.Log)
	if err != nil {
		return nil, err
	}

	n.logs = cachedLog{cache, o.Log, o.PaceRead}
	if o.WrapLog != nil {
		n.logs = o.WrapLog(n.logs)
	}

	n.timed = &raftlog.Timed{LogStore: n.logs}
	n.logs = n.timed

	if o.AsyncLog {
		n.async = raftlog.NewAsync(n.logs, n.raftLeads)
		n.logs = n.async
	}
	return n, nil
}

// Appends returns the measurements of this node's disk.
func (n *Node) Appends() *raftlog.Timed { return n.timed }

// Start starts raft. A node without a log begins a cluster of the given servers, if there are any.
func (n *Node) Start(c *raft.Config, fsm raft.FSM, snapshots raft.SnapshotStore, t raft.Transport,
	first []raft.Server) error {
	defer close(n.started)

	fresh, err := isFresh(n.logs, n.options.Log, n.options.Sealed, n.options.SingleNode)
	if err != nil {
		return err
	}

	if fresh && first != nil {
		err := raft.BootstrapCluster(c, n.logs, n.options.Log, snapshots, t, raft.Configuration{Servers: first})
		if err != nil {
			return fmt.Errorf("bootstrap: %w", err)
		}
	}

	r, err := newRaft(c, fsm, n.logs, selfVoteGuard{OrderVotes(n.options.Log), n}, snapshots, t)
	if err == nil {
		n.raft.Store(r)
		n.observe()
	}
	return err
}

// newRaft starts raft. At its start raft reads the whole log, and panics if an entry cannot be read; newRaft turns that
// into an error.
func newRaft(c *raft.Config, f raft.FSM, logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore,
	transport raft.Transport) (r *raft.Raft, err error) {
	defer func() {
		if p := recover(); p != nil {
			r, err = nil, fmt.Errorf("start Raft: %v", p)
			if cause, ok := p.(error); ok {
				err = fmt.Errorf("start Raft: %w", cause)
			}
		}
	}()
	return raft.NewRaft(c, f, logs, stable, snapshots, transport)
}

// Shutdown stops raft, if it was started, and waits for pending writes of the log.
func (n *Node) Shutdown() error {
	var errs []error
	if r := n.Running(); r != nil {
		errs = append(errs, r.Shutdown().Error())
		n.stop(raft.ErrRaftShutdown)
	}
	if n.async != nil {
		errs = append(errs, n.async.Flush())
	}
	return errors.Join(errs...)
}

// ID returns the ID of this node.
func (n *Node) ID() string { return n.options.ID }

// Raft waits until Start has ended and returns raft; nil if it did not start.
func (n *Node) Raft() *raft.Raft {
	<-n.started
	return n.raft.Load()
}

// Running returns raft, or nil while it starts. It never waits.
func (n *Node) Running() *raft.Raft { return n.raft.Load() }

// Context ends, with the cause raft.ErrRaftShutdown, when raft has shut down.
func (n *Node) Context() context.Context { return n.ctx }

// AwaitFor waits for raft's answer for at most d.
func AwaitFor(ctx context.Context, d time.Duration, f raft.Future) error {
	ctx, cancel := context.WithTimeoutCause(ctx, d, errors.New("no response from Raft in time"))
	defer cancel()
	return Await(ctx, f)
}

// Await waits for raft's answer, or returns the cause with which ctx ends. ctx must end at some time: raft forgets
// futures that it had not taken from its queue when it shut down.
//
// raft's futures have an exported channel whose closing ends the wait, but their types are private, and raft leaves the
// field empty. Setting it saves a goroutine for each entry.
func Await(ctx context.Context, f raft.Future) error {
	if pending := reflect.Indirect(reflect.ValueOf(f)).FieldByName("deferError"); pending.IsValid() {
		interrupt := make(chan struct{})
		pending.FieldByName("ShutdownCh").Set(reflect.ValueOf(interrupt))
		defer context.AfterFunc(ctx, func() { close(interrupt) })()
	}

	err := f.Error()
	if errors.Is(err, raft.ErrRaftShutdown) && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
