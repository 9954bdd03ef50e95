package cluster

import (
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"runtime/debug"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/storage"
)

// The state is restored from the newest sealed segment and the log after it: at each start, and by cluster/recovery on
// stopped nodes.

// RestoreState makes a state machine from the checkpoint of a segment, which must belong to the entry at which the
// segment ends.
func RestoreState(limits apply.Limits, chunks iter.Seq2[[]byte, error], index, segment uint64) (*state.Machine, error) {
	m, err := state.Restore(limits, chunks)
	if err != nil {
		return nil, err
	}
	if view := m.View(); view.Applied() != index || view.Segment() != segment+1 {
		return nil, fmt.Errorf("%w: its checkpoint is of entry %d and segment %d, it was rotated at entry %d",
			storage.ErrCorrupt, view.Applied(), view.Segment(), index)
	}
	return m, nil
}

// ApplyEntry applies an entry, unless it is to be skipped. A panic becomes an error.
func ApplyEntry(m *state.Machine, skipped *datadir.SkippedEntries, l *raft.Log, e *apply.Effects,
	log *slog.Logger) (err error) {
	if skipped.Contains(l) {
		log.Warn("an entry of the log is skipped, as skip.json says; no action is needed; see docs/runbooks/bad-entry.md",
			"index", l.Index, "term", l.Term, "bytes",
			len(l.Data))
		return m.Skip(l.Index, l.Data)
	}

	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return m.Apply(l.Index, l.Data, e)
}

// RestorePartitions tells a log that was just opened about the state of its newest checkpoint.
func RestorePartitions(log *storage.Log, view *state.View) error {
	for _, p := range rangesOf(view) {
		if err := log.RestorePartition(p.Partition, p.Low, p.Next); err != nil {
			return err
		}
	}
	log.SetLayout(view.Layout())
	return nil
}

// StoreEffects passes all effects of an entry to the log, except a rotation. view is the state after the entry. batches
// is a scratch buffer, which is returned for reuse in the next call.
func StoreEffects(log *storage.Log, view *state.View, e *apply.Effects, batches []storage.Batch) ([]storage.Batch,
	error) {
	batches = batches[:0]
	for _, a := range e.Appends {
		batches = append(batches, storage.Batch{Partition: a.Partition, Base: a.Base, Count: a.Count,
			Removed: a.Removed, TimeMs: a.TimeMs, Raw: a.Raw})
	}

	if err := log.Append(batches); err != nil {
		return nil, err
	}
	clear(batches) // the buffer must not keep the payloads alive

	for _, c := range e.Trimmed {
		log.Trim(c.Partition, c.Low)
	}

	for _, p := range e.Dropped {
		log.DropPartition(p)
	}

	if e.SegmentRotated || e.SegmentsMerged {
		log.SetLayout(view.Layout())
	}
	return batches, nil
}

// paceRead makes raft wait for the current batch of the state machine before it reads an entry that is far ahead. It
// never waits for an idle state machine, which may need that entry. A leader that is ready has few entries to apply,
// and its followers must not wait for them.
func (r *Replica) paceRead(index uint64) {
	if index > r.fsm.applied()+2*uint64(r.options.AppendEntries) && !r.node.Leader().Get().Ready {
		// Taking the lock is the wait: the state machine holds it while it applies a batch.
		r.fsm.applying.Lock()
		defer r.fsm.applying.Unlock()
	}
}

// PreviewRevocations returns the state of a replica with every revocation and removal on its disk, also those that it
// cannot apply without a quorum. It reads the log after the last applied entry: up to about one segment. A
// replica that stops returns an *OutcomeError with ErrShutdown.
func PreviewRevocations(r *Replica) (*state.View, error) {
	first, last, err := r.log.Bounds()
	view := r.View() // after the bounds, so that it has the entries that were compacted
	for i := max(first, view.Applied()+1); err == nil && i <= last; i++ {
		var l raft.Log
		if err = r.log.GetLog(i, &l); err == nil && l.Type == raft.LogCommand && !r.fsm.skipped.Contains(&l) {
			view = view.PreviewRevocations(r.options.Limits, l.Data)
		}
	}

	// An entry may have been trimmed, or truncated by a leader, during the loop. Then start again.
	switch nowFirst, nowLast, _ := r.log.Bounds(); {
	case errors.Is(err, raft.ErrLogNotFound) && (nowFirst != first || nowLast != last):
		return PreviewRevocations(r)
	case errors.Is(err, raftlog.ErrClosed):
		return nil, propose.RejectedBy(ErrShutdown)
	}
	return view, err
}

var (
	errRecoveryPending = errors.New(
		"a recovery of this node was interrupted; to finish it, run it again: waxwing cluster recover")
	errRecoverRunning = errors.New("a running cluster cannot be recovered: stop the node, and use waxwing cluster recover")
)

// RecoveryPending says whether the log has a recovery that has not ended: its last command is a Recover, and earlier
// entries are still there. Nothing else is proposed until a recovery has ended.
func RecoveryPending(log *raftlog.Log) (bool, error) {
	first, last, err := log.Bounds()
	for i := last; err == nil && i > first; i-- {
		var l raft.Log
		if err = log.GetLog(i, &l); err == nil && l.Type == raft.LogCommand {
			return state.IsRecovery(l.Data), nil
		}
	}
	return false, err
}
