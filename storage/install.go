package storage

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// installTimeout is how long an install waits for the loops of the log to pause.
const installTimeout = time.Minute

// ErrSegmentMissing means that a segment was not received, or was deleted again.
var ErrSegmentMissing = errors.New("a segment is not here yet")

// PartitionRange has the first and the next offset of a partition.
type PartitionRange struct {
	Partition topic.PartitionID
	Low, Next topic.Offset
}

// Importer receives the segments of another node, and installs them in the log. Restore imports a snapshot instead.
type Importer struct{ log *Log }

// Install replaces the content of the log by the segments of a listing. Segments that the log already has are kept,
// received ones are added, and everything else is deleted, including the active segment and queued batches.
// MissingSegments must return none for the listing, and the listing must be ahead of everything that was appended.
// state reads the checkpoint and returns the ranges of the partitions; nothing is changed before it has returned. Call
// Install from the goroutine that appends, while Run is running.
//
// After an error that wraps ErrFailed, the process must end. After any other error, the log is unchanged.
func (im *Importer) Install(listing *Listing,
	state func(chunks iter.Seq2[[]byte, error]) ([]PartitionRange, error)) error {
	im.log.Repairer.swapping.Lock() // a repair must not replace segments that the listing names
	defer im.log.Repairer.swapping.Unlock()
	defer im.log.PauseCompaction()() // nor must a merge

	im.log.compactor.mu.Lock() // waits for a merge that is already running
	list, err := im.segmentsFor(listing.Segments, im.segmentFor)
	im.log.compactor.mu.Unlock()

	var ranges []PartitionRange
	if err == nil {
		ranges, err = state(im.log.checkpointOf(list[len(list)-1]))
	}
	if err == nil {
		err = fitRanges(ranges, list, listing.Complete)
	}
	if err == nil {
		err = im.log.whilePaused(func() error { return im.install(list, ranges) })
	}

	if err != nil {
		return fmt.Errorf("install segments up to entry %d: %w", listing.Point.Index, err)
	}
	return nil
}

// MissingSegments returns the segments of a listing that are yet to be received.
func (im *Importer) MissingSegments(listing *Listing) (list []ListedSegment) {
	isHere := func(e ListedSegment) bool { return im.segmentFor(&e) != nil }
	return slices.DeleteFunc(slices.Clone(listing.Segments), isHere)
}

// MakeRoom makes sure that the disk can take the missing segments of a listing, which is ahead of this log. If they do
// not fit beside the log's own segments, it deletes those that the install would delete: first the ones that the other
// node has deleted, then the ones that it has merged. The two newest stay, because a start needs them. Until the
// install, readers of deleted segments get ErrCorrupt. If the disk is still too full, the error wraps ENOSPC.
func (im *Importer) MakeRoom(listing *Listing) error {
	// Files that an earlier attempt has received need no more space.
	need := uint64(0)
	for _, e := range im.MissingSegments(listing) {
		for _, f := range filesNow(filepath.Join(im.log.options.Dir, installDir, e.Name())) {
			e.Disk -= min(e.Disk, uint64(f.Size))
		}
		need += e.Disk
	}

	im.log.compactor.mu.Lock()
	defer im.log.compactor.mu.Unlock()

	// The first pass deletes only segments that the other node has deleted. The second also takes those that it has
	// merged, whose records may still have readers here.
	for _, alsoMerged := range []bool{false, true} {
		if need == 0 || RoomFor(im.log.options.Dir, need+im.log.Space().Guard) == nil {
			return nil
		}

		head, _ := im.log.Head()
		obsolete := slices.DeleteFunc(slices.Clone(im.log.committed()), func(s *segment) bool {
			if s.Last > plan.Old(head.Number) {
				return true // a start needs it
			}
			if e := listing.find(s.ID); e != nil && im.segmentFor(e) == s {
				return true // the install keeps it
			}
			return !alsoMerged && slices.ContainsFunc(listing.Segments, func(e ListedSegment) bool { return e.Overlaps(s.ID) })
		})
		if len(obsolete) == 0 || im.log.compactor.paused.Load() > 0 {
			continue
		}
		if err := im.log.commit(edit{remove: obsolete}); err != nil {
			im.log.fail(err)
			return err
		}

		im.log.options.Logger.Info("outdated segments deleted, to make room for the current ones", "segments", len(obsolete))

		// The log may now lack readable records, and must no longer count as complete.
		im.log.Repairer.FindMissingRanges()
		im.log.Repairer.wake()
		if err := im.log.sweep(); err != nil {
			return err
		}
	}

	// There is nothing more to delete, so accept less free space than the guard.
	return RoomFor(im.log.options.Dir, need+im.receiveSpare())
}

// segmentFor returns a listed segment: the log's own if it is intact, else a received one, else nil.
func (im *Importer) segmentFor(e *ListedSegment) *segment {
	for _, s := range sealedOf(im.log.set.segments()) {
		if s.ID == e.ID && e.is(s.summary.Load()) && im.log.Scrubber.finding(s).damage == "" {
			return s
		}
	}
	return im.received(installDir, e)
}

// segmentsFor finds all listed segments, and takes the extents of received ones into the index.
func (im *Importer) segmentsFor(listed []ListedSegment,
	find func(*ListedSegment) *segment) (list []*segment, err error) {
	for _, e := range listed {
		s := find(&e)
		if s == nil {
			return nil, fmt.Errorf("segment %s: %w", e.ID, ErrSegmentMissing)
		}

		// Only received segments are outside their final folder.
		if s.dir != s.path(im.log.options.Dir) {
			im.log.extents.keep(s.summary.Load())
		}
		list = append(list, s)
	}
	return list, nil
}

// fitRanges checks that the segments have all records of the checkpoint. If the other node was complete, absent records
// were trimmed after the checkpoint, and the ranges begin after them.
func fitRanges(ranges []PartitionRange, list []*segment, complete bool) error {
	for i := range ranges {
		for {
			gap, missing := missingRange(list, ranges[i], plan.Span{})
			if !missing {
				break
			}
			if !complete {
				return missingError(ranges[i].Partition, gap)
			}
			ranges[i].Low = topic.Offset(gap.Next)
		}
	}
	return nil
}

// install commits the segments, and starts a new active one after them. The loops of Run are paused.
func (im *Importer) install(list []*segment, ranges []PartitionRange) error {
	// The old layout does not fit the new segments. Compaction rests until the owner calls SetLayout.
	im.log.compactor.layout.Store(nil)
	im.log.queue.empty()
	if err := im.log.releaseBuilders(); err != nil {
		return err
	}

	isListed := func(s *segment) bool { return slices.Contains(list, s) }
	e := edit{
		install: true,
		add:     slices.DeleteFunc(slices.Clone(list), im.log.set.has),
		remove:  slices.DeleteFunc(slices.Clone(im.log.set.segments()), isListed),
	}
	if err := im.withFolders(e.add, func() error { return im.log.commit(e) }); err != nil {
		return err
	}

	im.placePartitions(ranges)
	im.log.Repairer.FindMissingRanges()
	im.log.sealed.broadcast()

	head, _ := im.log.Head()
	im.log.options.Logger.Info("segments installed", "index", head.Point.Index, "segments", len(list),
		"received", len(e.add))
	return errors.Join(im.log.sweep(), os.RemoveAll(filepath.Join(im.log.options.Dir, installDir)), im.log.beginActive(),
		im.log.measureSpace())
}

// placePartitions moves the partitions to their new ranges, and drops all others.
func (im *Importer) placePartitions(ranges []PartitionRange) {
	placed := map[topic.PartitionID]bool{}
	for _, p := range ranges {
		placed[p.Partition] = true
		for _, w := range im.log.partitionOrNew(p.Partition).place(p) {
			w.Wake()
		}
	}

	im.log.index.lowMoved()
	for p := range im.log.parts.all {
		if !placed[p.id] && p != &im.log.gone {
			im.log.DropPartition(p.id)
		}
	}
}

// place sets the range of a partition, removes its batches from memory, and returns the waiters to wake.
func (p *partition) place(at PartitionRange) []*Waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.low = at.Low
	p.end = at.Next
	p.stored = at.Next
	p.tail = nil
	return p.takeWaitersLocked()
}

// swap is a function to run while the loops of Run are paused.
type swap struct {
	do   func() error
	done chan error // cap 1
}

// whilePaused runs do while the loops of Run are paused. If do returns an error, the log has failed.
func (l *Log) whilePaused(do func() error) error {
	s := &swap{do, make(chan error, 1)}
	ctx, cancel := tick.WithTimeout(context.Background(), installTimeout, errors.New("the log is not running"))
	defer cancel()

	select {
	case l.swaps <- s:
		return <-s.done
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
