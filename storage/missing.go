package storage

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/topic"
)

// repairs describes records that a replicated log must fetch from other nodes, besides those in damaged segments: the
// records of segments that were quarantined at the start, and missing ranges.
type repairs struct {
	signal   chan struct{} // cap 1. There may be something to repair.
	swapping sync.Mutex    // held while segments are replaced by those of other nodes

	mu            sync.Mutex
	away          []SegmentStatus                   // Guarded by mu. Quarantined at the start.
	missingRanges map[topic.PartitionID][]plan.Span // Guarded by mu. Acknowledged records that are in no segment.
}

func (r *repairs) init() { r.signal = make(chan struct{}, 1) }

func (r *repairs) wake() {
	select {
	case r.signal <- struct{}{}:
	default:
	}
}

// addQuarantined records a segment that was quarantined at the start.
func (r *repairs) addQuarantined(name, to string, err error) {
	id, _ := parseSegmentID(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.away = append(r.away, SegmentStatus{Name: name, Dir: to, State: StateCorrupt, First: id.first, Last: id.last,
		Error: err.Error()})
}

// setMissing stores the missing ranges.
func (r *repairs) setMissing(missingRanges map[topic.PartitionID][]plan.Span) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.missingRanges = missingRanges
}

func (r *repairs) known() map[topic.PartitionID][]plan.Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.missingRanges
}

// missing returns an error that names some of the missing records, or nil if there are none.
func (r *repairs) missing() error {
	for id, list := range r.known() {
		return fmt.Errorf("partition %d: %w: records %d to %d are in no segment; they will be fetched from another node",
			id, ErrCorrupt, list[0].Base, list[0].Next-1)
	}
	return nil
}

// FindMissingRanges looks in all partitions for records that should be readable, but are in no segment. It reports
// whether there are any. Readers of these records get ErrCorrupt, and Repairs finds segments that contain them.
func (l *Log) FindMissingRanges() bool {
	missingRanges := map[topic.PartitionID][]plan.Span{}
	l.parts.Range(func(id, p any) bool {
		if list := l.missingRangesOf(p.(*part)); len(list) > 0 {
			missingRanges[id.(topic.PartitionID)] = list
		}
		return true
	})
	l.repairs.setMissing(missingRanges)
	return len(missingRanges) > 0
}

// missingRangesOf returns the missing ranges of a partition.
func (l *Log) missingRangesOf(p *part) (list []plan.Span) {
	low, end := p.bounds()
	tail := p.inMemory() // read before the segments: batches that leave memory in the meantime are in a segment
	var spans []plan.Span
	for _, s := range l.set.segments() {
		if e, ok := s.extent(p.id); ok {
			spans = append(spans, plan.Span{Base: int64(e.Base), Next: int64(e.Next)})
		}
	}
	for at := int64(low); ; {
		gap, _, missing := plan.MissingRange(at, int64(end), spans, tail)
		if !missing {
			return list
		}
		list, at = append(list, gap), gap.Next
	}
}

// quarantined returns the quarantined segments whose records may still be missing.
func (l *Log) quarantined() (list []SegmentStatus) {
	r := &l.repairs
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.missingRanges) == 0 {
		return nil
	}
	for _, a := range r.away {
		covered := false
		for _, s := range l.set.segments() {
			covered = covered || s.first <= a.Last && a.First <= s.last
		}
		if !covered {
			list = append(list, a)
		}
	}
	return list
}

// checkHead checks that a replicated log can restore the state from the newest sealed segment. If the checkpoint is
// damaged, the segment is quarantined: the previous segment also has a checkpoint, and the raft log has the entries
// after it. This does not work for a segment that was installed from another node, because then the raft log starts
// after it.
func (l *Log) checkHead(f *found, installed *Listing) error {
	n := len(f.sealed)
	if !l.options.Replicated || n == 0 || len(l.repairs.away) > 0 || installed.endsAt(headOf(f.sealed[n-1])) || n > 1 &&
		f.sealed[n-2].manifest.Load().Chunks == 0 {
		return nil
	}
	head := f.sealed[n-1]
	cause := l.checkCheckpoint(head)
	if !errors.Is(cause, ErrCorrupt) {
		return cause
	}
	to, err := quarantine(l.options.Dir, head.dir)
	if err != nil {
		return fmt.Errorf("quarantine a damaged segment: %w", err)
	}
	l.options.Logger.Error("segment quarantined: its checkpoint cannot be read", "segment", head.name(), "to", to,
		"error", cause, "do", "nothing: the raft log has its entries and fills it again")
	f.sealed = f.sealed[:n-1]
	return nil
}

// checkCheckpoint reads the checkpoint of a sealed segment.
func (l *Log) checkCheckpoint(s *segment) error {
	for _, err := range l.checkpointOf(s) {
		if err != nil {
			return err
		}
	}
	return nil
}

// checkpointOf yields the chunks of a sealed segment's checkpoint. It opens the segment separately from other readers.
// If the checksum of all chunks is wrong, it yields an error after the last chunk. A chunk is valid until the next one.
func (l *Log) checkpointOf(s *segment) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		m, corrupt := s.manifest.Load(), false
		own := newSealed(s.dir, s.segmentID, m)
		db, err := l.opener(own, m, func(error) { corrupt = true })()
		if err != nil {
			yield(nil, err)
			return
		}
		sum, more := xxhash.New(), true
		readChunks(db, own, func(chunk []byte, err error) bool {
			_, _ = sum.Write(chunk)
			more = yield(chunk, err) && err == nil
			return more
		})
		if more && sum.Sum64() != m.ChunkSum {
			yield(nil, fmt.Errorf("checkpoint of segment %s: %w: it is not the one that was sealed", s.name(),
				ErrCorrupt))
		}
		if !corrupt && !own.isCorrupt() { // otherwise Badger would hang in Close
			_ = db.Close()
		}
	}
}

// deleteQuarantined deletes the quarantined segments from first to last, because their records are in the log again.
func (l *Log) deleteQuarantined(first, last uint64) error {
	var errs []error
	for _, a := range l.repairs.removeQuarantined(first, last) {
		errs = append(errs, remove(a.Dir))
	}
	return errors.Join(errs...)
}

// removeQuarantined removes the quarantined segments from first to last from the list, and returns them.
func (r *repairs) removeQuarantined(first, last uint64) (taken []SegmentStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var rest []SegmentStatus
	for _, a := range r.away {
		if a.First < first || a.Last > last {
			rest = append(rest, a)
			continue
		}
		taken = append(taken, a)
	}
	r.away = rest
	return taken
}

// quarantineAdvice returns what the operator should do about a quarantined segment.
func (l *Log) quarantineAdvice() string {
	if l.options.Replicated {
		return "nothing: records that are not in the raft log are fetched from another node"
	}
	return "nothing yet: missing records are reported after the replay of the raft log; keep the folder " + filepath.Join(
		l.options.Dir, quarantineDir)
}
