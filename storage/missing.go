package storage

import (
	"fmt"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Repairer tracks the records and segments that a log lacks, and plans their repair from other nodes. Damaged segments
// are found by the Scrubber.
type Repairer struct {
	log      *Log
	signal   chan struct{} // cap 1. There may be something to repair.
	swapping sync.Mutex    // held while segments are replaced by those of other nodes

	mu          sync.Mutex
	checked     bool            // Guarded by mu. FindMissingRanges has run, so missing is valid.
	missing     error           // Guarded by mu. Names readable records that are in no segment; nil = there are none.
	strays      []SegmentStatus // Guarded by mu. Folders outside the log, which may have the missing records.
	unavailable []plan.ID       // Guarded by mu. Segments of the layout that no node has.
}

func (rp *Repairer) wake() { tick.Wake(rp.signal) }

// isComplete reports whether the log is known to have every readable record.
func (rp *Repairer) isComplete() bool {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return rp.checked && rp.missing == nil
}

func (rp *Repairer) missingRecords() error {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return rp.missing
}

func (rp *Repairer) isUnavailable(id plan.ID) bool {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return slices.Contains(rp.unavailable, id)
}

// FindMissingRanges looks in all partitions for records that should be readable, but are in no segment. It reports
// whether there are any. Readers of these records get ErrCorrupt. Call it after the replay of the raft log.
func (rp *Repairer) FindMissingRanges() bool {
	var missing error
	for p := range rp.log.parts.all {
		low, end := p.bounds()
		if missing = rp.log.CheckCoverage(p.id, low, end); missing != nil {
			break
		}
	}

	rp.mu.Lock()
	defer rp.mu.Unlock()

	rp.checked = true
	rp.missing = missing
	rp.log.compactor.wake()
	return missing != nil
}

// CheckCoverage checks that the records low to next-1 of a partition are in a segment or in memory. If some are
// missing, the error names them and wraps ErrCorrupt.
func (l *Log) CheckCoverage(id topic.PartitionID, low, next topic.Offset) error {
	var tail plan.Span
	if p := l.partition(id); p != nil {
		tail = p.inMemory() // read before the segments: batches that leave memory in the meantime are in a segment
	}

	// If the totals show that the sealed segments have no gap, only the unsealed ones need a search.
	t, _, list := l.index.partition(id)
	if sealedEnd := max(t.end, t.low); low >= t.low && t.offsets == sealedEnd-t.low {
		low = min(max(low, sealedEnd), next)
	} else {
		list = l.set.segments()
	}

	if gap, missing := missingRange(list, PartitionRange{id, low, next}, tail); missing {
		return missingError(id, gap)
	}
	return nil
}

func missingError(id topic.PartitionID, gap plan.Span) error {
	return fmt.Errorf("partition %d: %w: records %d to %d are in no segment", id, ErrCorrupt, gap.Base, gap.Next-1)
}

// missingRange returns the first records of a range that are neither in the segments nor in the tail.
func missingRange(list []*segment, r PartitionRange, tail plan.Span) (gap plan.Span, missing bool) {
	var spans []plan.Span
	for _, s := range list {
		if e, ok := s.extent(r.Partition); ok && e.Base < r.Next {
			spans = append(spans, plan.Span{Base: int64(e.Base), Next: int64(e.Next)})
		}
	}
	gap, _, missing = plan.MissingRange(int64(r.Low), int64(r.Next), spans, tail)
	return gap, missing
}

// unreadable returns the segments that the start could not read, while records are missing.
func (rp *Repairer) unreadable() []SegmentStatus {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(rp.strays), func(st SegmentStatus) bool {
		return rp.missing == nil || st.State != StateCorrupt || rp.log.set.named(st.Name) != nil
	})
}

// deleteStrays deletes the folders that the start left out of the log. Such a folder may have the only copy of some
// records, so it stays until intact sealed segments have all readable ones. The caller holds compactor.mu.
func (rp *Repairer) deleteStrays() error {
	r := rp.log.replica()
	if !r.Complete {
		return nil
	}

	head, _ := rp.log.Head()
	rp.mu.Lock()
	strays := slices.Clone(rp.strays)
	rp.mu.Unlock()

	// Going backwards keeps the indexes valid while elements are deleted.
	for i, st := range slices.Backward(strays) {
		if st.Last > head.Number || slices.ContainsFunc(r.Damaged, plan.ID{First: st.First, Last: st.Last}.Overlaps) {
			continue
		}

		// Forget the folder before deleting it, because a new segment may then take its name.
		rp.mu.Lock()
		rp.strays = slices.Delete(rp.strays, i, i+1)
		rp.mu.Unlock()
		if err := remove(st.Dir); err != nil {
			return err
		}
	}

	return nil
}
