package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// repairDir has segments from other nodes that will replace damaged or missing ones. It is kept over a restart.
const repairDir = "repair"

// Errors of a repair. The log is then unchanged.
var (
	// ErrSegmentsDiffer means that two nodes have different batches for the same part of the raft log. One of them is
	// wrong, but it is unknown which.
	ErrSegmentsDiffer = errors.New("the other node's segments do not belong to the same log")
	// ErrRepairIncomplete means that the other node's segments lack records that are needed here.
	ErrRepairIncomplete = errors.New("the other node's segments do not have all records that are needed")
	// ErrTryLater means that the segments are being copied, or have changed in the meantime.
	ErrTryLater = errors.New("the segments cannot be replaced now; try again")
)

// Repair replaces damaged or missing segments by those of another node that cover the same part of the raft log. The
// segments must meet these conditions:
//
//   - They start and end at the same entries and terms of the raft log.
//   - All their batches are intact (checked by Receiver).
//   - They have all records that should be readable here.
//   - They have the same digest as the segments that they replace, unless one of them was merged.
type Repair struct {
	log  *Log
	own  []*segment      // to be replaced; empty if the segments are missing
	want []ListedSegment // their replacements, with the names on the other node
}

// RepairSignal returns a channel that gets a signal when damage is found.
func (l *Log) RepairSignal() <-chan struct{} { return l.repairs.signal }

// NeedsRepair reports whether a sealed segment is known to be damaged, or records are known to be missing.
func (l *Log) NeedsRepair() bool {
	for _, s := range l.set.segments() {
		if s.manifest.Load() != nil && l.scrub.finding(s).fault != "" {
			return true
		}
	}
	return len(l.repairs.known()) > 0
}

// Repairs returns the repairs that are possible with the segments in another node's listing.
func (l *Log) Repairs(li *Listing) (list []*Repair) {
	h, ok := l.Head()
	if !ok {
		return nil
	}
	missingRanges := len(l.repairs.known()) > 0
	own := l.sealedSegments()
	for _, p := range plan.Pairs(numbersOf(own), numbersListed(li.Segments)) {
		r := &Repair{log: l, own: own[p.From:p.To], want: li.Segments[p.OtherFrom:p.OtherTo]}
		n := len(r.want)
		if n > 0 && r.want[n-1].Last <= h.Number && (r.damaged() || missingRanges && r.fillsGap()) {
			list = append(list, r)
		}
	}
	return list
}

// sealedSegments returns the sealed segments of the log, oldest first.
func (l *Log) sealedSegments() []*segment {
	list := l.set.segments()
	return list[:sort.Search(len(list), func(i int) bool { return list[i].manifest.Load() == nil })]
}

func numbersOf(list []*segment) (numbers []plan.Numbers) {
	for _, s := range list {
		numbers = append(numbers, plan.Numbers{First: s.first, Last: s.last, Generation: s.generation})
	}
	return numbers
}

func numbersListed(list []ListedSegment) (numbers []plan.Numbers) {
	for i := range list {
		numbers = append(numbers, plan.Numbers{First: list[i].First, Last: list[i].Last})
	}
	return numbers
}

// damaged reports whether one of the segments to be replaced is damaged.
func (r *Repair) damaged() bool {
	return slices.ContainsFunc(r.own, func(s *segment) bool { return r.log.scrub.finding(s).fault != "" })
}

// fillsGap reports whether the replacements cover a segment number that the log does not have.
func (r *Repair) fillsGap() bool {
	for i := range r.want {
		at := r.want[i].First
		for _, s := range r.own {
			if s.first <= at && at <= s.last {
				at = s.last + 1
			}
		}
		if at <= r.want[i].Last {
			return true
		}
	}
	return false
}

// DamagedSegments returns the names of the segments to be replaced. It is empty if the segments are missing.
func (r *Repair) DamagedSegments() (names []string) {
	for _, s := range r.own {
		names = append(names, s.name())
	}
	return names
}

// Want returns the segments to fetch, with their names on the other node.
func (r *Repair) Want() []ListedSegment { return r.want }

// SetRepairing sets whether the status of the segments shows that they are being repaired.
func (r *Repair) SetRepairing(now bool) {
	for _, s := range r.own {
		if r.log.set.has(s) {
			r.log.scrub.note(s, func(f *finding) { f.repairing = now && f.fault != "" })
		}
	}
}

// CheckFits checks the other node's files SEALED, in the order of Want, before anything else is fetched. Errors wrap
// ErrWrongSegment, ErrSegmentsDiffer or ErrRepairIncomplete.
func (r *Repair) CheckFits(sealed [][]byte) error {
	var list []*Manifest
	for i, text := range sealed {
		m, err := parseManifest(text)
		if err != nil {
			return fmt.Errorf("segment %s: %w: %w", r.want[i].Name(), ErrWrongSegment, err)
		}
		if !r.want[i].is(m) {
			return fmt.Errorf("segment %s: %w: it holds %+v", r.want[i].Name(), ErrWrongSegment, m.Contents)
		}
		list = append(list, m)
	}
	return r.fits(list)
}

// Received reports whether a segment was received completely before.
func (r *Repair) Received(want ListedSegment) bool {
	m, err := received(filepath.Join(r.log.options.Dir, repairDir), &want)
	return m != nil && err == nil
}

// Receive returns a Receiver for one of the segments in Want. The caller must close it.
func (r *Repair) Receive(want ListedSegment) *Receiver { return r.log.receive(repairDir, want) }

// fits checks that segments can replace the own ones.
func (r *Repair) fits(list []*Manifest) error {
	for _, check := range []func([]*Manifest) error{r.sameLog, r.sameDigest, r.sameCheckpoint, r.hasAll} {
		if err := check(list); err != nil {
			return err
		}
	}
	return nil
}

// sameLog compares the first and last entries of the replacements with those of the own segments and their neighbours.
func (r *Repair) sameLog(list []*Manifest) error {
	for _, s := range r.log.sealedSegments() {
		own := s.manifest.Load()
		for _, m := range list {
			switch {
			case m.Last == s.last && (m.End.Index != own.End.Index || m.End.Term != own.End.Term),
				m.First == s.first && m.From != own.From,
				m.First == s.last+1 && m.From != own.End.Index+1,
				m.Last+1 == s.first && m.End.Index+1 != own.From,
				m.Last < s.first && m.End.Index >= own.From,
				s.last < m.First && own.End.Index >= m.From:
				return fmt.Errorf("segment %d-%d, entries %d to %d of term %d, beside %s here, entries %d to %d of term %d: %w",
					m.First, m.Last, m.From, m.End.Index, m.End.Term, s.name(), own.From, own.End.Index, own.End.Term,
					ErrSegmentsDiffer)
			}
		}
	}
	return nil
}

// sameDigest compares the contents if both sides have a single segment that was not merged.
func (r *Repair) sameDigest(list []*Manifest) error {
	if len(r.own) != 1 || len(list) != 1 {
		return nil
	}
	own := r.own[0].manifest.Load()
	if own.Chunks == 0 || list[0].Chunks == 0 { // it was merged, so trimmed records may be missing
		return nil
	}
	a, b := own.Contents, list[0].Contents
	a.Values, b.Values = 0, 0 // each node groups batches differently
	if a != b {
		return fmt.Errorf("segment %s: its contents are %+v here and %+v on the other node: %w", r.own[0].name(), a, b,
			ErrSegmentsDiffer)
	}
	return nil
}

// sameCheckpoint compares the checkpoints. A replacement must have one if the next start may need it.
func (r *Repair) sameCheckpoint(list []*Manifest) error {
	sealed := r.log.sealedSegments()
	for _, s := range r.own {
		own := s.manifest.Load()
		i := slices.IndexFunc(list, func(m *Manifest) bool { return m.Last == s.last })
		needed := own.Chunks > 0 && len(sealed)-slices.Index(sealed, s) <= 2
		switch {
		case needed && (i < 0 || list[i].Chunks == 0):
			return fmt.Errorf("segment %s: its checkpoint is needed, but the other node does not have it: %w", s.name(),
				ErrRepairIncomplete)
		case i >= 0 && own.Chunks > 0 && list[i].Chunks > 0 && list[i].ChunkSum != own.ChunkSum:
			return fmt.Errorf("segment %s: the states as of entry %d differ: %w", s.name(), own.End.Index,
				ErrSegmentsDiffer)
		}
	}
	return nil
}

// hasAll checks that the replacements have all readable records of the own segments. If no own segment is damaged, the
// replacements must also have some of the missing records.
func (r *Repair) hasAll(list []*Manifest) error {
	for _, s := range r.own {
		var short error
		s.each(func(e Extent) {
			if r.log.live(e) == 0 || short != nil {
				return
			}
			low, _ := r.log.part(e.Partition).bounds()
			var spans []plan.Span
			for _, m := range list {
				if o, ok := m.extent(e.Partition); ok {
					spans = append(spans, plan.Span{Base: int64(o.Base), Next: int64(o.Next)})
				}
			}
			if gap, _, missing := plan.MissingRange(int64(max(low, e.Base)), int64(e.Next), spans, plan.Span{}); missing {
				short = fmt.Errorf("partition %d, records %d to %d: %w", e.Partition, gap.Base, gap.Next-1,
					ErrRepairIncomplete)
			}
		})
		if short != nil {
			return short
		}
	}
	missingRanges, fills := r.log.repairs.known(), false
	for _, m := range list {
		for _, e := range m.Extents {
			p := r.log.part(e.Partition)
			if p == nil {
				continue
			}
			if _, end := p.bounds(); end > 0 && e.Next > end {
				return fmt.Errorf("partition %d ends at %d here, but the other node has records up to %d: %w",
					e.Partition, end, e.Next-1,
					ErrSegmentsDiffer)
			}
			for _, h := range missingRanges[e.Partition] {
				fills = fills || int64(e.Base) < h.Next && h.Base < int64(e.Next)
			}
		}
	}
	if !fills && !r.damaged() {
		return fmt.Errorf("they have none of the missing records: %w", ErrRepairIncomplete)
	}
	return nil
}

// Swap replaces the own segments by the received ones, and deletes the own ones. Readers are not interrupted: those of
// an old segment can finish. After a crash, the old segments are still in use if the new ones were not in place yet.
// There is one exception: if neither set covers the other, a crash can leave a missing range, and the received segments
// for the next repair.
//
// If the error wraps ErrFailed, the process must end. After any other error, which wraps ErrTryLater,
// ErrRepairIncomplete or ErrSegmentsDiffer, nothing has changed.
func (r *Repair) Swap() error {
	l := r.log
	if !l.repairs.swapping.TryLock() {
		return fmt.Errorf("an install is running: %w", ErrTryLater)
	}
	defer l.repairs.swapping.Unlock()
	l.compactor.mu.Lock()
	defer l.compactor.mu.Unlock()
	for _, s := range r.own {
		switch {
		case !l.set.has(s):
			return fmt.Errorf("segment %s is no longer part of the log: %w", s.name(), ErrTryLater)
		case l.scrub.finding(s).fault == "" && s.first <= l.pins.last():
			return fmt.Errorf("segment %s is being copied: %w", s.name(), ErrTryLater)
		}
	}
	from := filepath.Join(l.options.Dir, repairDir)
	var list []*Manifest
	for i := range r.want {
		m, err := received(from, &r.want[i])
		if err != nil || m == nil {
			return errors.Join(fmt.Errorf("segment %s: %w", r.want[i].Name(), ErrTryLater), err)
		}
		list = append(list, m)
	}
	if err := r.fits(list); err != nil {
		return err
	}
	if err := r.swap(list); err != nil {
		err = fmt.Errorf("%w: repair of segments %d to %d: %w", ErrFailed, list[0].First, list[len(list)-1].Last, err)
		l.fail(err)
		return err
	}
	return nil
}

// swap moves the folders and changes the list of segments.
func (r *Repair) swap(list []*Manifest) error {
	l := r.log
	news := r.replacements(list)
	crossing := len(r.own) > 0 && !plan.Nested(numbersOf(r.own), numbersOf(news))
	move := func() error { return failpoint.Step("repair.move", func() error { return r.move(news) }) }
	if crossing { // a start could not resolve this overlap, so delete the old segments first
		for _, s := range news {
			s.blocked = true // readers wait until the folder is in place
		}
	} else if err := move(); err != nil {
		return err
	}
	l.set.change(func(now []*segment) []*segment {
		now = slices.DeleteFunc(now, func(s *segment) bool { return contains(r.own, s) })
		now = append(now, news...)
		slices.SortStableFunc(now, func(a, b *segment) int { return cmp.Compare(a.first, b.first) })
		return now
	})
	for _, s := range news {
		l.checkedNow(s)
	}
	l.updateHead(news[len(news)-1])
	err := failpoint.Step("repair.leave", func() error {
		for _, s := range r.own {
			if err := l.leave(s); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && crossing {
		err = move()
		for _, s := range news {
			s.admitReaders(nil)
		}
	}
	if err != nil {
		return err
	}
	l.metrics.repaired.Add(float64(len(news)))
	l.FindMissingRanges()
	l.saveScrub()
	l.compactor.wake()
	return l.deleteQuarantined(news[0].first, news[len(news)-1].last)
}

// replacements returns the received segments with unused names. If a segment replaces one with the same numbers, it
// gets the next generation, which a start prefers.
func (r *Repair) replacements(list []*Manifest) (news []*segment) {
	l := r.log
	for _, m := range list {
		id := segmentID{first: m.First, last: m.Last}
		for _, s := range r.own {
			if s.first == id.first && s.last == id.last {
				id.generation = s.generation + 1
			}
		}
		dir := filepath.Join(l.options.Dir, segmentsDir, id.String())
		for {
			if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
				break
			}
			id.generation++
			dir = filepath.Join(l.options.Dir, segmentsDir, id.String())
		}
		s := newSealed(dir, id, m)
		s.open = l.opener(s, m, func(error) { s.markCorrupt() })
		news = append(news, s)
	}
	return news
}

// move moves the received folders to the folder of segments.
func (r *Repair) move(news []*segment) error {
	l := r.log
	from, to := filepath.Join(l.options.Dir, repairDir), filepath.Join(l.options.Dir, segmentsDir)
	for i, s := range news {
		if err := os.Rename(filepath.Join(from, r.want[i].Name()), s.dir); err != nil {
			return err
		}
	}
	return errors.Join(durable.SyncDir(to), durable.SyncDir(from))
}

// updateHead updates the head if the newest sealed segment was repaired.
func (l *Log) updateHead(s *segment) {
	for {
		old := l.head.Load()
		if old == nil || old.Number != s.last {
			return
		}
		h := *old
		h.Dir, h.From = s.dir, s.manifest.Load().From
		if l.head.CompareAndSwap(old, &h) {
			return
		}
	}
}

// DeleteUnusedRepairs deletes segments that were received for repairs. Call it when no repair is needed any more.
func (l *Log) DeleteUnusedRepairs() error {
	dir := filepath.Join(l.options.Dir, repairDir)
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return errors.Join(os.RemoveAll(dir), durable.SyncDir(l.options.Dir))
}

// present returns the segment that now has the records of s. This is s itself, unless it was repaired in the meantime.
func (l *Log) present(s *segment) *segment {
	if l.set.has(s) {
		return s
	}
	m := s.manifest.Load()
	want := listed(s, m)
	for _, o := range l.sealedSegments() {
		if want.is(o.manifest.Load()) {
			return o
		}
	}
	return s
}

// Difference is a segment with the same entries on two nodes, but different batches or a different checkpoint. Merged
// segments are not compared.
type Difference struct {
	Segment    string
	Own, Other Digest
	States     bool // only the checkpoints differ
}

// Differences compares another node's listing with the log.
func (l *Log) Differences(li *Listing) (list []Difference) {
	var own Listing
	for _, s := range l.sealedSegments() {
		own.Segments = append(own.Segments, listed(s, s.manifest.Load()))
	}
	return own.differences(li)
}

// Disputes returns the names of the segments that differ between two listings.
func (li *Listing) Disputes(other *Listing) (names []string) {
	for _, d := range li.differences(other) {
		names = append(names, d.Segment)
	}
	return names
}

// differences skips merged and rewritten segments, because trimmed records may be missing in them.
func (li *Listing) differences(other *Listing) (list []Difference) {
	for i, j := 0, 0; i < len(li.Segments) && j < len(other.Segments); {
		a, b := &li.Segments[i], &other.Segments[j]
		switch {
		case a.Last < b.First:
			i++
			continue
		case b.Last < a.First:
			j++
			continue
		}
		whole := a.First == a.Last && b.First == b.Last && a.Generation == 0 && b.Generation == 0
		if whole && !a.same(b) {
			list = append(list, Difference{a.Name(), a.Sum, b.Sum, a.Sum == b.Sum})
		}
		if a.Last <= b.Last {
			i++
		} else {
			j++
		}
	}
	return list
}

// same reports whether two listed segments have the same batches and the same checkpoint.
func (e *ListedSegment) same(o *ListedSegment) bool {
	a, b := *e, *o
	if a.State == 0 || b.State == 0 { // one of them no longer has a checkpoint
		a.State = b.State
	}
	a.Generation, a.Disk, a.Fetched = b.Generation, b.Disk, b.Fetched
	return a == b
}
