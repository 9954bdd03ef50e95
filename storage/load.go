package storage

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Head describes the newest sealed segment. The raft log is only needed after its end.
type Head struct {
	Number uint64 // the segment's number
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
	summary := s.summary.Load()
	return &Head{Number: summary.Last, From: summary.From, Point: summary.End, Dir: s.dir,
		Installed: summary.Last == installed}
}

// load opens the sealed segments, deletes the unsealed ones, and starts the active segment.
func (l *Log) load() error {
	// All checks come before the first deletion, so a folder that is refused keeps its data.
	if err := l.measureSpace(); err != nil {
		return err
	}
	if err := l.disk.now.Load().checkSize(l.options.Dir, l.options.SegmentBytes); err != nil {
		return err
	}
	if err := checkScrubVersion(l.options.Dir); err != nil {
		return err
	}

	found, err := scanKeeping(l.options.Dir, l.options.Keys, l.extents.keep)
	if err != nil {
		return err
	}
	if err := l.checkHead(found); err != nil {
		return err
	}

	// A crash leaves an arbitrary part of an unsealed segment. The replay of the raft log writes it again.
	for _, st := range found.unsealed {
		if err := failpoint.Step("storage.empty", func() error { return remove(st.Dir) }); err != nil {
			return fmt.Errorf("delete an unsealed segment: %w", err)
		}
	}

	if err := l.adopt(found); err != nil {
		return err
	}

	l.next.open = func(number uint64) (*builder, error) {
		return l.newBuilder(plan.ID{First: number, Last: number}, ballastBytes, openSpareBytes)
	}
	l.next.wanted = make(chan struct{}, 1)
	l.next.log = l.options.Logger
	l.next.fail = l.fail

	// Keep the received segments that are ahead of this log, so that an interrupted install need not fetch them again.
	head, _ := l.Head()
	if err := l.Importer.keepReceived(func(id plan.ID) bool { return id.Last > head.Number }); err != nil {
		return fmt.Errorf("delete the files received from another node: %w", err)
	}
	return l.beginActive()
}

// adopt makes the segments that a scan has found the segments of the log.
func (l *Log) adopt(found *scanResult) error {
	if len(found.sealed)+len(found.strays) == 0 && found.manifestErr != nil {
		return l.commit(edit{}) // the first start
	}
	if found.manifestErr != nil {
		l.options.Logger.Warn("the MANIFEST is rebuilt from the segments, because that file cannot be read; no action "+
			"is needed", "error", found.manifestErr)
	}

	for _, st := range found.strays {
		if st.Error != "" {
			l.options.Logger.Error("a segment cannot be read and is left out", "dir", st.Dir, "error", st.Error, "do",
				"nothing yet: its records come from the Raft log or another node, or are reported as missing")
		}
	}

	for _, s := range found.sealed {
		// A crash may have come between the commit of a received segment and its move.
		if err := l.moveIn(s); err != nil {
			return err
		}
		l.opens.makeReadable(s, s.summary.Load())
	}

	// If the MANIFEST differs from the folders, Compact rewrites it once it is known that no record is missing.
	listed := slices.EqualFunc(found.sealed, found.folders, func(s *segment, d folder) bool { return s.folder == d })
	l.edits.unsaved.Store(!listed || found.manifestErr != nil)
	l.edits.installed = found.installed
	l.Repairer.strays = found.strays
	l.set.change(func([]*segment) []*segment { return found.sealed })
	l.head.Store(headOf(found.sealed, found.installed))
	l.Scrubber.load(found.sealed)
	return durable.SyncDir(l.options.Dir) // the last process may have ended before its MANIFEST was durable
}

// checkHead leaves out the newest segment of a replicated log if its checkpoint is damaged: the previous segment also
// has a checkpoint, and the raft log has the entries after it. This does not work for a segment that was installed
// from another node, because then the raft log starts after it.
func (l *Log) checkHead(found *scanResult) error {
	n := len(found.sealed)
	if !l.options.Replicated || n == 0 {
		return nil
	}

	installed := found.sealed[n-1].Last == found.installed
	newerIsLost := found.sealed[n-1].Last < found.last() // the log has already fallen back by a segment
	noEarlierCheckpoint := n > 1 && found.sealed[n-2].summary.Load().Chunks == 0
	if installed || newerIsLost || noEarlierCheckpoint {
		return nil
	}

	for _, err := range l.checkpointOf(found.sealed[n-1]) {
		if errors.Is(err, ErrCorrupt) {
			found.strays = append(found.strays, found.sealed[n-1].strayStatus(err))
			found.sealed = found.sealed[:n-1]
		} else if err != nil {
			return err
		}
	}
	return nil
}

// beginActive creates an empty active segment after the head.
func (l *Log) beginActive() error {
	l.number, l.from = 1, 1
	if head, ok := l.Head(); ok {
		l.number = head.Number + 1
		l.from = head.Point.Index + 1
	}

	free, _, err := diskSpace(l.options.Dir)
	if err != nil {
		return err
	}

	// On a full disk, the writer opens the database later. Until then, batches are queued and read from memory.
	b := l.emptyBuilder(plan.ID{First: l.number, Last: l.number})
	err = l.openBuilder(b, firstBallast(free, l.options.SegmentBytes), firstSpareBytes)
	if err != nil && !durable.IsDiskFull(err) {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}

	l.activate(b)
	return nil
}

// Head returns the newest sealed segment. ok is false if there is none.
func (l *Log) Head() (head Head, ok bool) {
	if p := l.head.Load(); p != nil {
		return *p, true
	}
	return Head{}, false
}

// ReadHead returns the head of a stopped log. It only reads the folder. ok is false if it has no sealed segment.
func ReadHead(dir string, keys *keyring.Ring) (head Head, ok bool, err error) {
	found, err := scanKeeping(dir, keys, dropExtents)
	if err != nil || len(found.sealed) == 0 {
		return Head{}, false, err
	}
	return *headOf(found.sealed, found.installed), true, nil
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
	l.parts.slot(id).Store(&partition{id: id, low: low, end: next, stored: next})
	l.index.lowMoved()
	return nil
}
