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

// edit is the only way in which the sealed segments change: by a seal, a merge, a deletion, a repair or an install.
// The new segments are durable and verified before. Replacing the MANIFEST commits the edit. The old folders are
// deleted after that (sweep).
type edit struct {
	remove, add []*segment
	install     bool // the newest segment comes from another node
}

// edits serializes edits.
type edits struct {
	mu        sync.Mutex
	installed uint64      // Guarded by mu. As in the MANIFEST.
	unsaved   atomic.Bool // the MANIFEST is not up to date
}

// lastInstalled returns the number of the last segment of the last install, or 0.
func (e *edits) lastInstalled() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.installed
}

func (e *edit) applyTo(list []*segment) []*segment {
	list = slices.DeleteFunc(slices.Concat(list, e.add), func(s *segment) bool { return slices.Contains(e.remove, s) })
	slices.SortFunc(list, func(a, b *segment) int { return cmp.Compare(a.First, b.First) })
	return list
}

// commit makes an edit. An empty one lists the segment that was just sealed. After a shortage (isShort), nothing has
// changed. Any other error is fatal.
func (l *Log) commit(e edit) error {
	l.edits.mu.Lock()
	defer l.edits.mu.Unlock()
	return l.commitLocked(e)
}

func (l *Log) commitLocked(e edit) error {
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

	// A deletion must work on a full disk. It is safe without the MANIFEST, because nothing in it is readable.
	if deletion := len(e.add) == 0 && len(e.remove) > 0; err != nil && (!deletion || !isShort(err)) {
		return err
	}

	for _, s := range e.add {
		if err := l.moveIn(s); err != nil {
			return fmt.Errorf("move segment %s: %w: %w", s.name(), ErrFailed, err)
		}
	}

	l.edits.installed = m.installed
	l.pins.retire(e.remove, func() { l.set.change(e.applyTo) })
	l.compactor.edits.Add(1)
	l.head.Store(headOf(sealed, m.installed))
	for _, s := range e.add {
		l.checkedNow(s)
	}

	if len(e.remove) > 0 {
		l.saveScrub()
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

// replace commits new segments in the place of those that they overlap, unless that would lose something: then the
// error wraps ErrIncomplete. If a repair has replaced one of a merge's inputs in the meantime, it is errGone.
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
	h, _ := l.Head()
	for _, s := range old {
		m := s.summary.Load()
		last := add[len(add)-1].summary.Load()
		if s.Last > plan.Old(h.Number) && m.Chunks > 0 && (last.Last != s.Last || last.ChunkSum != m.ChunkSum) {
			return fmt.Errorf("the checkpoint of segment %s: %w", s.name(), ErrIncomplete)
		}

		for e := range m.Extents.All() {
			if gap, missing := missingRange(add, PartitionRange{e.Partition, l.parts.lowIn(e), e.Next}, plan.Span{}); missing {
				return fmt.Errorf("partition %d, records %d to %d: %w", e.Partition, gap.Base, gap.Next-1, ErrIncomplete)
			}
		}
	}

	return nil
}
