package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// edit is the only way in which the sealed segments change: by a seal, a merge, a deletion, a repair or an install. The
// new segments must already be durable and verified. Replacing the MANIFEST commits the edit. Log.sweep deletes the old
// folders afterwards.
type edit struct {
	remove, add []*segment
	install     bool // the newest segment comes from another node
}

// edits serializes edits.
type edits struct {
	mu        sync.Mutex
	installed uint64      // Guarded by mu. See lastInstalled.
	unsaved   atomic.Bool // the MANIFEST is not up to date
}

// lastInstalled returns the number of the last segment of the last install, or 0.
func (e *edits) lastInstalled() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.installed
}

// applyTo returns a sorted copy of a list of segments, with the edit applied.
func (e *edit) applyTo(list []*segment) []*segment {
	list = slices.DeleteFunc(slices.Concat(list, e.add), func(s *segment) bool { return slices.Contains(e.remove, s) })
	slices.SortFunc(list, func(a, b *segment) int { return cmp.Compare(a.First, b.First) })
	return list
}

// commit carries out an edit. An empty edit only rewrites the MANIFEST, which adds a segment that was just sealed.
// After a shortage (isShortage), nothing has changed. Any other error is fatal.
func (l *Log) commit(e edit) error {
	l.edits.mu.Lock()
	defer l.edits.mu.Unlock()
	return l.commitLocked(e)
}

// commitLocked is commit for a caller that holds edits.mu. It changes the MANIFEST first, and the log in memory last.
func (l *Log) commitLocked(e edit) error {
	// Another edit may have removed some of the segments since this one was planned.
	e.remove = slices.DeleteFunc(slices.Clone(e.remove), func(s *segment) bool { return !l.set.has(s) })

	sealed := e.applyTo(sealedOf(l.set.segments()))
	m := manifest{installed: l.edits.installed}
	for _, s := range sealed {
		m.version = max(m.version, s.summary.Load().Version)
		m.folders = append(m.folders, s.folder)
		if e.install {
			m.installed = s.Last
		}
	}

	err := m.write(l.options.Dir)
	l.edits.unsaved.Store(err != nil)

	// A deletion must work on a full disk, where the MANIFEST cannot be written. That is safe, because the deleted
	// segments have no readable records. Compact writes the MANIFEST later.
	onlyDeletes := len(e.add) == 0 && len(e.remove) > 0
	if err != nil && (!onlyDeletes || !isShortage(err)) {
		return err
	}

	// The edit is committed, so an error is now fatal. The next start finds listed segments that were not moved yet.
	for _, s := range e.add {
		if err := l.moveIn(s); err != nil {
			return fmt.Errorf("move segment %s: %w: %w", s.name(), ErrFailed, err)
		}
	}

	l.edits.installed = m.installed

	// The removed segments are only queued for deletion. sweep deletes their files once nothing pins them.
	l.pins.retire(e.remove, func() { l.set.change(e.applyTo) })
	l.compactor.edits.Add(1)
	l.head.Store(headOf(sealed, m.installed))

	for _, s := range e.add {
		l.Scrubber.checkedNow(s)
	}

	if len(e.remove) > 0 {
		l.Scrubber.save()
	}

	l.compactor.wake()
	return nil
}

// moveIn moves a segment to its folder if it was received from another node. The segment has no readers yet.
func (l *Log) moveIn(s *segment) error {
	from, to := s.dir, s.path(l.options.Dir)
	if from == to {
		return nil
	}

	s.dir = to
	return failpoint.Step("segment.move", func() error {
		return errors.Join(os.Rename(from, to), durable.SyncDir(filepath.Dir(to)), durable.SyncDir(filepath.Dir(from)))
	})
}

// replace commits the output of a merge in the place of the segments that it overlaps. If that would lose records or a
// checkpoint, the error wraps ErrIncomplete. If a repair has replaced one of the inputs in the meantime, it is errGone.
func (l *Log) replace(inputs []*segment, add ...*segment) error {
	l.edits.mu.Lock()
	defer l.edits.mu.Unlock()
	if slices.ContainsFunc(inputs, func(s *segment) bool { return !l.set.has(s) }) {
		return errGone
	}
	return l.replaceLocked(add)
}

func (l *Log) replaceLocked(add []*segment) error {
	old := l.overlapped(add)
	if err := l.checkReplacement(old, add); err != nil {
		return err
	}
	return l.commitLocked(edit{remove: old, add: add})
}

// overlapped returns the sealed segments that overlap one of list.
func (l *Log) overlapped(list []*segment) []*segment {
	return slices.DeleteFunc(slices.Clone(sealedOf(l.set.segments())), func(s *segment) bool {
		return !slices.ContainsFunc(list, func(o *segment) bool { return s.Overlaps(o.ID) })
	})
}

// ErrIncomplete means that segments cannot replace others, because they lack something. The log is unchanged.
var ErrIncomplete = errors.New("the new segments do not have everything that is needed")

// checkReplacement checks that add has all readable records of old, and the checkpoints that a start may need.
func (l *Log) checkReplacement(old, add []*segment) error {
	head, _ := l.Head()
	for _, s := range old {
		summary := s.summary.Load()
		last := add[len(add)-1].summary.Load()
		startNeedsCheckpoint := s.Last > plan.Old(head.Number) && summary.Chunks > 0
		if startNeedsCheckpoint && (last.Last != s.Last || last.ChunkSum != summary.ChunkSum) {
			return fmt.Errorf("the checkpoint of segment %s: %w", s.name(), ErrIncomplete)
		}

		for e := range summary.Extents.All() {
			readable := PartitionRange{e.Partition, l.parts.lowIn(e), e.Next}
			if gap, missing := missingRange(add, readable, plan.Span{}); missing {
				return fmt.Errorf("partition %d, records %d to %d: %w", e.Partition, gap.Base, gap.Next-1, ErrIncomplete)
			}
		}
	}

	return nil
}
