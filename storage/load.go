package storage

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/keyring"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Head describes the newest sealed segment. The raft log is only needed after its end.
type Head struct {
	Number uint64 // of the segment
	From   uint64 // raft index of its first entry
	Point  LogPosition
	Dir    string // the segment's folder

	// Installed means that the segment was installed from another node, so the raft log may start after it.
	Installed bool
}

// headOf returns the head of sealed segments, or nil if there are none.
func headOf(sealed []*segment, installed uint64) *Head {
	if len(sealed) == 0 {
		return nil
	}
	s := sealed[len(sealed)-1]
	m := s.summary.Load()
	return &Head{Number: m.Last, From: m.From, Point: m.End, Dir: s.dir, Installed: m.Last == installed}
}

// load opens the sealed segments, deletes the unsealed ones, and starts the active segment.
func (l *Log) load() error {
	if err := l.look(); err != nil {
		return err
	}
	if err := l.disk.now.Load().checkSize(l.options.Dir, l.options.SegmentBytes); err != nil {
		return err
	}
	if err := checkScrubVersion(l.options.Dir); err != nil {
		return err
	}

	f, err := scanKeeping(l.options.Dir, l.options.Keys, l.extents.keep)
	if err != nil {
		return err
	}
	if err := l.checkHead(f); err != nil {
		return err
	}

	for _, st := range f.unsealed {
		if err := failpoint.Step("storage.empty", func() error { return remove(st.Dir) }); err != nil {
			return fmt.Errorf("delete an unsealed segment: %w", err)
		}
	}

	if err := l.take(f); err != nil {
		return err
	}

	l.next.open = func(number uint64) (*builder, error) {
		return l.newBuilder(plan.ID{First: number, Last: number}, ballastBytes, openSpareBytes)
	}
	l.next.wanted = make(chan struct{}, 1)
	l.next.log = l.options.Logger
	l.next.fail = l.fail
	h, _ := l.Head()
	if err := l.keepReceived(func(id plan.ID) bool { return id.Last > h.Number }); err != nil {
		return fmt.Errorf("delete the files received from another node: %w", err)
	}
	return l.beginActive()
}

// take makes the segments of a scan those of the log.
func (l *Log) take(f *found) error {
	if len(f.sealed)+len(f.strays) == 0 && f.manifestErr != nil {
		return l.commit(edit{}) // the first start
	}
	if f.manifestErr != nil {
		l.options.Logger.Warn("the MANIFEST is rebuilt from the segments", "error", f.manifestErr)
	}

	for _, st := range f.strays {
		if st.Error != "" {
			l.options.Logger.Error("a segment cannot be read and is left out", "dir", st.Dir, "error", st.Error, "do",
				"nothing yet: its records come from the raft log or another node, or are reported as missing")
		}
	}

	for _, s := range f.sealed {
		if err := l.moveIn(s); err != nil {
			return err
		}
		l.opens.makeReadable(s, s.summary.Load())
	}

	listed := slices.EqualFunc(f.sealed, f.folders, func(s *segment, d folder) bool { return s.folder == d })
	l.edits.unsaved.Store(!listed || f.manifestErr != nil)
	l.edits.installed = f.installed
	l.repairs.strays = f.strays
	l.set.change(func([]*segment) []*segment { return f.sealed })
	l.head.Store(headOf(f.sealed, f.installed))
	l.loadScrub(f.sealed)
	return durable.SyncDir(l.options.Dir) // the last process may have ended before its MANIFEST was durable
}

// checkHead leaves out the newest segment of a replicated log if its checkpoint is damaged: the previous segment also
// has a checkpoint, and the raft log has the entries after it. This does not work for a segment that was installed
// from another node, because then the raft log starts after it.
func (l *Log) checkHead(f *found) error {
	n := len(f.sealed)
	if !l.options.Replicated || n == 0 || f.sealed[n-1].Last == f.installed || f.sealed[n-1].Last < f.last() ||
		n > 1 && f.sealed[n-2].summary.Load().Chunks == 0 {
		return nil
	}

	for _, err := range l.checkpointOf(f.sealed[n-1]) {
		if errors.Is(err, ErrCorrupt) {
			f.sealed, f.strays = f.sealed[:n-1], append(f.strays, f.sealed[n-1].strayStatus(err))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// beginActive creates an empty active segment after the head.
func (l *Log) beginActive() error {
	l.number, l.from = 1, 1
	if h, ok := l.Head(); ok {
		l.number = h.Number + 1
		l.from = h.Point.Index + 1
	}

	free, _, err := diskSpace(l.options.Dir)
	if err != nil {
		return err
	}

	b, err := l.newBuilder(plan.ID{First: l.number, Last: l.number}, firstBallast(free, l.options.SegmentBytes),
		firstSpareBytes)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}

	l.activate(b)
	return nil
}

// Head returns the newest sealed segment. ok is false if there is none.
func (l *Log) Head() (h Head, ok bool) {
	if p := l.head.Load(); p != nil {
		return *p, true
	}
	return Head{}, false
}

// ReadHead returns the head of a stopped log. It only reads the folder. ok is false if it has no sealed segment.
func ReadHead(dir string, keys *keyring.Ring) (h Head, ok bool, err error) {
	f, err := scanKeeping(dir, keys, dropExtents)
	if err != nil || len(f.sealed) == 0 {
		return Head{}, false, err
	}
	return *headOf(f.sealed, f.installed), true, nil
}

// RestorePartition sets the first and the next offset of a partition from a checkpoint. Call it for all partitions of
// the checkpoint after Open, before the first Append. It returns ErrCorrupt if the segments have records after next. It
// does not check for missing records, because they may be trimmed during the replay of the raft log; call CheckCoverage
// after that.
func (l *Log) RestorePartition(id topic.PartitionID, low, next topic.Offset) error {
	if end := l.index.end(id); end > next {
		return fmt.Errorf("partition %d: %w: the checkpoint ends at offset %d, but the segments end at %d: they do not "+
			"belong together", id, ErrCorrupt, next, end)
	}
	l.parts.slot(id).Store(&part{id: id, low: low, end: next, stored: next})
	l.index.lowMoved()
	return nil
}
