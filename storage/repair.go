package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Errors of a repair. The log is then unchanged.
var (
	// ErrSegmentsDiffer means that two nodes have different batches for the same part of the raft log. One of them is
	// wrong, but it is unknown which.
	ErrSegmentsDiffer = errors.New("the other node's segments do not belong to the same log")
	// ErrTryLater means that an install is running, a backup is starting, or the segments to replace have changed.
	ErrTryLater = errors.New("the segments cannot be replaced now; try again")
)

// Repair fetches a segment of the layout from another node: it is damaged or missing here, or this node cannot carry
// out the merge that makes it. If the other node has not merged yet, it fetches the inputs instead.
type Repair struct {
	log     *Log
	want    []ListedSegment
	planned []*segment // the sealed segments when the repair was planned
	routine bool
}

// Signal returns a channel that gets a signal when there may be something new to repair.
func (rp *Repairer) Signal() <-chan struct{} { return rp.signal }

// NeedsRepair reports whether the log needs segments of another node.
func (rp *Repairer) NeedsRepair() bool {
	_, lacking := rp.log.replica().Pending()
	return len(lacking) > 0 || rp.log.Scrubber.CheckSegments() != nil
}

// Repairs returns the repairs that are possible with another node's segments. If inputs is set, it instead returns the
// repairs that fetch segments which the other node has not merged yet.
func (rp *Repairer) Repairs(listing *Listing, inputs bool) (list []*Repair) {
	planned := sealedOf(rp.log.set.segments())
	own := rp.log.replica()
	var other []plan.ID
	for _, e := range listing.Segments {
		other = append(other, e.ID)
	}

	for _, ids := range own.Repairs(other, inputs) {
		r := &Repair{log: rp.log, planned: planned, routine: rp.missingRecords() == nil}
		for _, id := range ids {
			r.want = append(r.want, *listing.find(id))
			r.routine = r.routine && !slices.ContainsFunc(own.Damaged, id.Overlaps)
		}
		list = append(list, r)
	}

	return list
}

// NoteUnavailable records which of the segments that this node lacks are in none of the listings of all other nodes.
// PlanMerge then replaces the merges that should have written these segments.
func (rp *Repairer) NoteUnavailable(all []*Listing) {
	_, lacking := rp.log.replica().Pending()
	rp.mu.Lock()
	defer rp.mu.Unlock()
	rp.unavailable = slices.DeleteFunc(lacking, func(id plan.ID) bool {
		return slices.ContainsFunc(all, func(listing *Listing) bool { return listing.find(id) != nil })
	})
}

// Want returns the segments to fetch.
func (r *Repair) Want() []ListedSegment { return r.want }

// Routine reports whether nothing is damaged or missing: the node only fetches the output of a missed merge.
func (r *Repair) Routine() bool { return r.routine }

// SetRepairing sets whether the status of the damaged segments shows that they are being repaired.
func (r *Repair) SetRepairing(now bool) {
	for _, s := range sealedOf(r.log.set.segments()) {
		if slices.ContainsFunc(r.want, func(e ListedSegment) bool { return s.Overlaps(e.ID) }) {
			r.log.Scrubber.note(s, func(f *finding) { f.repairing = now && f.damage != "" })
		}
	}
}

// CheckFits checks the other node's files SEALED, in the order of Want, before anything else is fetched. Errors wrap
// ErrWrongSegment, ErrSegmentsDiffer or ErrIncomplete.
func (r *Repair) CheckFits(sealed [][]byte) error {
	var add []*segment
	for i, text := range sealed {
		summary, err := r.want[i].parseSummary(text, r.log.options.Keys)
		if err != nil {
			return err
		}

		for _, s := range sealedOf(r.log.set.segments()) {
			if own := listed(s.summary.Load()); !own.fits(r.want[i]) {
				return fmt.Errorf("segment %s (entries %d to %d, digest %s) beside %s here (entries %d to %d, digest %s): %w",
					summary.ID, summary.From, summary.End.Index, summary.Contents.Digest,
					s.ID, own.From, own.Index, own.Sum, ErrSegmentsDiffer)
			}
		}
		add = append(add, newSealed("", summary))
	}

	return r.log.checkReplacement(r.log.overlapped(add), add)
}

// fits reports whether two segments can belong to the same log.
func (s *ListedSegment) fits(o ListedSegment) bool {
	switch {
	case s.ID == o.ID:
		return s.same(o)
	case s.Last < o.First:
		return s.Index < o.From
	case o.Last < s.First:
		return o.Index < s.From
	}
	return true
}

// Received reports whether a segment was received completely before.
func (r *Repair) Received(want ListedSegment) bool {
	return r.log.Importer.received(repairDir, &want) != nil
}

// Receive returns a Receiver for one of the segments in Want. The caller must close it.
func (r *Repair) Receive(want ListedSegment) *Receiver {
	return r.log.Importer.receive(repairDir, want)
}

// Swap puts the received segments in the place of those that they overlap. Readers of those can finish. If the error
// wraps ErrFailed, the process must end. After any other error, nothing has changed.
func (r *Repair) Swap() error {
	l := r.log
	if l.compactor.paused.Load() > 0 || !l.Repairer.swapping.TryLock() {
		return ErrTryLater
	}
	defer l.Repairer.swapping.Unlock()

	received := func(e *ListedSegment) *segment { return l.Importer.received(repairDir, e) }
	add, err := l.Importer.segmentsFor(r.want, received)
	if err != nil {
		return err
	}

	err = l.Importer.withFolders(add, func() error { return r.replace(add) })
	if err == nil {
		if !r.routine {
			l.metrics.repaired.Add(float64(len(add)))
		}
		l.Repairer.FindMissingRanges()
	} else if !isShortage(err) && !errors.Is(err, ErrIncomplete) && !errors.Is(err, ErrTryLater) {
		// These three errors leave the log unchanged. After any other, the disk and the memory may disagree.
		err = fmt.Errorf("%w: repair of segment %s: %w", ErrFailed, add[0].ID, err)
		l.fail(err)
	}

	return err
}

// replace commits the received segments, unless an install or a merge has put newer ones in their place. An older
// generation would bring back records that compaction has removed.
func (r *Repair) replace(add []*segment) error {
	l := r.log
	l.edits.mu.Lock()
	defer l.edits.mu.Unlock()
	if slices.ContainsFunc(l.overlapped(add), func(s *segment) bool { return !slices.Contains(r.planned, s) }) {
		return ErrTryLater
	}
	return l.replaceLocked(add)
}

// DeleteUnusedRepairs deletes segments that were received for repairs. Call it when no repair is needed any more.
func (rp *Repairer) DeleteUnusedRepairs() error {
	dir := filepath.Join(rp.log.options.Dir, repairDir)
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return errors.Join(os.RemoveAll(dir), durable.SyncDir(rp.log.options.Dir))
}
