package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/divergence"
	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/retention"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
)

// applied is the answer to one entry.
type applied struct {
	index   uint64
	results []apply.Result
}

// fsm runs the state machine on raft's goroutine and passes batches to storage.
type fsm struct {
	limits    apply.Limits
	machine   *state.Machine
	dir       *datadir.Dir
	skipped   datadir.SkippedEntries
	logger    *slog.Logger
	log       *storage.Log
	active    *retention.ActiveSegment
	installer *segmentsync.Installer // nil if this node installs no snapshots
	history   divergence.History
	raftLog   *raftlog.Log
	metrics   *metrics

	// waitWritten waits until an entry is on this node's disk. It is nil if the raft log writes synchronously.
	waitWritten func(index uint64) error

	// onCommit is called when more entries are committed and on this disk. It must not block, and may be nil.
	onCommit func()

	clock *logtime.Clock
	leads func() bool // reports whether this node is the leader
	fail  func(error) // ends the process

	// Owned by raft's FSM goroutine.
	effects  apply.Effects
	batches  []storage.Batch
	members  raftnode.Members // as of the last entry applied
	replayed atomic.Uint64    // bytes of entries applied
	failure  error            // the first failure; nothing is applied after it

	applying sync.Mutex // held while entries are applied and their batches stored

	mu       sync.Mutex
	index    uint64                     // Guarded by mu. The last entry that is applied and readable.
	grown    chan struct{}              // Guarded by mu. Closed when index grows; nil if nobody waits.
	watchers map[chan struct{}]struct{} // Guarded by mu.
}

var _ raft.BatchingFSM = (*fsm)(nil)

// ApplyBatch applies committed entries. Once one fails nothing is applied any more: the process
// is about to end, and an entry after a missing one must not be seen.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	// A leader writes its log in the background (raftlog.Async), and raft counts that copy before it is durable. Applying
	// leads to acknowledgements, so it must wait for the write.
	if f.waitWritten != nil && len(logs) > 0 && f.failure == nil {
		f.failure = f.waitWritten(logs[len(logs)-1].Index)
	}
	if f.onCommit != nil {
		f.onCommit()
	}

	f.applying.Lock()
	defer f.applying.Unlock()

	answers := make([]any, len(logs))
	var change apply.Change
	for i, entry := range logs {
		// The next rotation stores raft's configuration with the segment, which serves as raft's snapshot.
		if entry.Type == raft.LogConfiguration {
			f.members = raftnode.Members{Index: entry.Index, Encoded: bytes.Clone(entry.Data)}
			change |= apply.ChangedMembers
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		if f.failure == nil {
			f.failure = f.applyOne(entry, &change)
		}

		if f.failure != nil {
			answers[i] = f.failure
			continue
		}

		// The results are copied, because the next entry reuses f.effects.
		answers[i] = applied{entry.Index, append([]apply.Result(nil), f.effects.Results...)}
	}

	// Waiters and watchers are woken once for the whole batch.
	if f.failure == nil && len(logs) > 0 {
		f.clock.Applied(f.machine.View().TimeMs(), f.leads())
		f.advance(logs[len(logs)-1].Index, change)
	}
	return answers
}

// applyOne applies one entry and stores its batches.
func (f *fsm) applyOne(l *raft.Log, change *apply.Change) error {
	f.effects.Reset()
	err := failpoint.Step("fsm.apply", func() error {
		return ApplyEntry(f.machine, &f.skipped, l, &f.effects, f.logger)
	})
	if err != nil && !errors.Is(err, state.ErrVersion) {
		err = fmt.Errorf("%w; a restart will fail in the same way: see docs/runbooks/bad-entry.md", err)
	}
	if err == nil {
		err = f.store(l)
	}

	if err != nil {
		err = fmt.Errorf("apply entry %d: %w", l.Index, err)
		f.fail(err)
		return err
	}

	f.history.Add(f.machine.View())
	*change |= f.effects.Change
	return nil
}

// store passes the batches of an entry to storage, and rotates the segment after them if the entry says so.
func (f *fsm) store(l *raft.Log) (err error) {
	// If the entry has raised the cluster version, the folder must say so before it holds data in newer formats.
	if err := f.dir.Upgrade(f.machine.View().ClusterVersion()); err != nil {
		return err
	}

	f.replayed.Add(uint64(len(l.Data)))
	if f.batches, err = StoreEffects(f.log, f.machine.View(), &f.effects, f.batches); err != nil {
		return err
	}

	// An entry that only merges segments does not count as content of the active segment. Otherwise an idle cluster would
	// rotate that segment, merge it away with another entry, and so on for ever.
	if !f.effects.SegmentsMerged || len(f.effects.Results) > 1 {
		f.active.Add(len(l.Data))
	}
	if f.effects.SegmentRotated {
		return f.rotate(l)
	}
	return nil
}

// rotate ends the active segment after an entry, with the state as of that entry.
func (f *fsm) rotate(l *raft.Log) error {
	c := f.machine.Checkpoint()
	f.active.Reset()
	return failpoint.Step("segment.rotate", func() error {
		return f.log.Rotate(storage.Rotation{
			Number:     c.Segment() - 1,
			Point:      storage.LogPosition{Index: l.Index, Term: l.Term, Meta: f.members.Append(nil)},
			Checkpoint: c.Chunks(),
			Version:    f.machine.View().ClusterVersion(),
		})
	})
}

// advance stores the applied index, and wakes waiters and watchers.
func (f *fsm) advance(index uint64, change apply.Change) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.index = index
	if f.grown != nil {
		close(f.grown)
		f.grown = nil
	}
	if change == 0 {
		return
	}

	for w := range f.watchers {
		tick.Wake(w)
	}
}

// wait returns when index is applied and its batches are readable.
func (f *fsm) wait(ctx context.Context, index uint64) error {
	for {
		f.mu.Lock()
		if f.index >= index {
			f.mu.Unlock()
			return nil
		}
		if f.grown == nil {
			f.grown = make(chan struct{})
		}

		grown := f.grown
		f.mu.Unlock()

		select {
		case <-grown:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// applied is the last entry that is applied, with its batches readable.
func (f *fsm) applied() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.index
}

// watch registers a channel that gets a signal after topics, policy or revocations changed.
func (f *fsm) watch() (<-chan struct{}, func()) {
	w := make(chan struct{}, 1)
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.watchers == nil {
		f.watchers = map[chan struct{}]struct{}{}
	}

	f.watchers[w] = struct{}{}
	return w, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.watchers, w)
	}
}

// authVersion returns the policy and the revocation list in force on this node, and the last entry that it has applied.
func (f *fsm) authVersion() (AuthVersion, uint64) {
	v := f.machine.View()
	return AuthVersion{Policy: v.Policy().Version, Revocations: v.RevocationVersion()}, v.Applied()
}

// Apply is never called: raft uses ApplyBatch.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// Snapshot refuses: the replica itself trims the log when segments are sealed (docs/internals/storage.md).
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) { return nil, raft.ErrNothingNewToSnapshot }

// Restore reads the state from the newest sealed segment, and ignores the reader. raft calls it before it applies
// anything, and for an install.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if f.installer != nil {
		if listing := f.installer.Take(); listing != nil {
			return f.install(listing)
		}
	}
	f.failure = f.restore()
	return f.failure
}

func (f *fsm) restore() error {
	h, ok := f.log.Head()
	if !ok {
		return errors.New("restore: there is no sealed segment")
	}

	// A checkpoint from a newer program is intact, so the advice for a damaged segment does not apply to it.
	if err := f.restoreFrom(h); errors.Is(err, state.ErrVersion) {
		return fmt.Errorf("take the state from segment %d: %w", h.Number, err)
	} else if err != nil {
		return fmt.Errorf("take the state from segment %d: %w; move its directory %s out of the data directory, keep it, "+
			"and start again: the Raft log should still have its entries from %d on, or else the start says what is missing",
			h.Number, err, h.Dir, h.From)
	}
	return nil
}

// restoreFrom loads the state, the partitions and raft's configuration from the newest sealed segment.
func (f *fsm) restoreFrom(h storage.Head) error {
	m, err := RestoreState(f.limits, f.log.Checkpoint(), h.Point.Index, h.Number)
	if err != nil {
		return err
	}
	if err := RestorePartitions(f.log, m.View()); err != nil {
		return err
	}
	if f.members, _, err = raftnode.ParseMembers(h.Point.Meta); err != nil {
		return err
	}

	f.machine = m
	f.index = h.Point.Index
	f.history.Reset(m.View())
	f.clock.Set(m.View().TimeMs())
	return nil
}

// rangesOf returns the first local and the next offset of each partition.
func rangesOf(view *state.View) (list []storage.PartitionRange) {
	for p := range view.Partitions() {
		list = append(list, storage.PartitionRange{Partition: p.ID, Low: p.Local(), Next: p.Next})
	}
	return list
}

// install replaces segments, state and members by those of the leader's snapshot, which is ahead of this node. After an
// error before the segments are replaced, the node keeps its old state. A later one wraps storage.ErrFailed, and ends
// the process.
func (f *fsm) install(listing *storage.Listing) error {
	// The leader repeats an install if the answer was lost.
	if h, ok := f.log.Head(); ok && h.Point.Index == listing.Point.Index {
		f.raftLog.AllowWipe(listing.Point.Index)
		return nil
	}
	if f.failure != nil {
		return f.failure
	}

	members, _, err := raftnode.ParseMembers(listing.Point.Meta)
	if err != nil {
		return err
	}

	f.applying.Lock()
	defer f.applying.Unlock()

	// The new state is built in a separate machine, so that a bad checkpoint leaves the current state untouched.
	var m *state.Machine
	err = f.log.Importer.Install(listing, func(chunks iter.Seq2[[]byte, error]) (ranges []storage.PartitionRange,
		err error) {
		if m, err = RestoreState(f.limits, chunks, listing.Point.Index, listing.Head()); err != nil {
			return nil, err
		}

		// Raise the folder's version before segments in newer formats come into use.
		err = f.dir.Upgrade(m.View().ClusterVersion())
		return rangesOf(m.View()), err
	})
	if err != nil {
		if errors.Is(err, storage.ErrFailed) {
			f.failure = err
		}
		f.logger.Error("installing segments failed, so this node has not caught up with the leader; if this repeats, check "+
			"its disk", "error", err)
		return err
	}

	// The segments now replace the raft log, which raft empties after this call.
	f.raftLog.AllowWipe(listing.Point.Index)
	f.machine.Adopt(m) // other goroutines hold f.machine, so the pointer must stay the same
	f.history.Reset(m.View())
	f.log.SetLayout(m.View().Layout())
	f.clock.Set(f.machine.View().TimeMs())
	f.members = members
	f.active.Reset()
	f.advance(listing.Point.Index, ^apply.Change(0)) // anything may have changed
	f.metrics.installs.Inc()
	return nil
}
