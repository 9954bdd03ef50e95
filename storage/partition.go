package storage

import (
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// partition is the state of one partition.
type partition struct {
	chunk uint64 // Guarded by queue.mu. The number of the last chunk with batches of this partition.

	mu            sync.Mutex
	end           topic.Offset // Guarded by mu. Next offset.
	tail          []Batch      // Guarded by mu; eviction also holds queue.mu. The newest batches, without gaps, up to end.
	dropped       bool         // Guarded by mu.
	lastTailLen   int32        // Guarded by mu. How many batches the tail had before it became empty.
	waiters       []*Waiter    // Guarded by mu.
	low           topic.Offset // Guarded by mu. First readable offset.
	stored        topic.Offset // Guarded by mu. Badger has all records below it.
	removed       topic.Offset // Guarded by mu. Below it, the tail may have records that a merge removes.
	appendedBytes uint64       // Guarded by mu. Bytes that were appended since DrainAppended.

	id       topic.PartitionID
	boundary atomic.Pointer[boundaryAnswer] // caches the last result of Log.boundary
}

// usualBatchesMax limits the memory that an empty tail gets for its first batch.
const usualBatchesMax = 16

// append adds a batch of a chunk and returns the waiters to wake.
func (p *partition) append(b *Batch, chunk uint64) ([]*Waiter, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.dropped {
		return nil, fmt.Errorf("append to partition %d: %w", b.Partition, ErrClosed)
	}
	if b.Base != p.end || b.Count == 0 {
		return nil, fmt.Errorf("append to partition %d: batch at offset %d with %d records, expected offset %d: %w",
			p.id, b.Base, b.Count, p.end, ErrCorrupt)
	}

	// Expect about as many batches as last time, and a quarter more, so that the tail rarely has to grow.
	if p.tail == nil {
		p.tail = make([]Batch, 0, p.lastTailLen+p.lastTailLen/4+1)
	}

	p.tail = append(p.tail, *b)
	p.tail[len(p.tail)-1].chunk = chunk
	p.end = b.End()
	p.appendedBytes += uint64(len(b.Raw))
	return p.takeWaitersLocked(), nil
}

// inChunk appends the batches that belong to a chunk to dst.
func (p *partition) inChunk(chunk uint64, dst []Batch) []Batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	from := func(chunk uint64) int {
		return sort.Search(len(p.tail), func(i int) bool { return p.tail[i].chunk >= chunk })
	}
	return append(dst, p.tail[from(chunk):from(chunk+1)]...)
}

// takeWaitersLocked removes and returns the waiters, because each is woken only once.
func (p *partition) takeWaitersLocked() []*Waiter {
	ws := p.waiters
	p.waiters = nil
	return ws
}

// drop marks the partition as dropped and returns the waiters to wake. The tail stays for the writer, because all
// replicas must have the same batches in a segment.
func (p *partition) drop() []*Waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropped, p.end = true, 0
	return p.takeWaitersLocked()
}

// inTail returns batches from the tail, starting with the one that contains offset, up to about maxBytes. ok is false
// if offset is before the tail, and must be read from Badger.
func (p *partition) inTail(offset topic.Offset, maxBytes int, dst []Batch) (bs []Batch, ok bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch {
	case p.dropped:
		return nil, true, ErrClosed
	case offset < p.low:
		return nil, true, fmt.Errorf("%w: %d, the first is %d", ErrTrimmed, offset, p.low)
	case offset > p.end:
		return nil, true, fmt.Errorf("%w: %d, the end is %d", ErrRange, offset, p.end)
	case offset == p.end:
		return nil, true, nil
	case len(p.tail) == 0 || offset < p.tail[0].Base || offset < min(p.removed, p.stored):
		// The last term bypasses the tail where it may still have records that a merge removes.
		return nil, false, nil
	}

	// The first batch is returned even if it is larger than maxBytes.
	i := sort.Search(len(p.tail), func(i int) bool { return p.tail[i].End() > offset })
	for size := 0; i < len(p.tail) && (len(dst) == 0 || size+len(p.tail[i].Raw) <= maxBytes); i++ {
		size += len(p.tail[i].Raw)
		dst = append(dst, p.tail[i])
	}
	return dst, true, nil
}

// wrote records that Badger has all records below end.
func (p *partition) wrote(end topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stored = max(p.stored, end)
}

// evict removes the oldest batches below end from the tail, until it has freed the wanted bytes. all reports whether no
// batch below end is left.
func (p *partition) evict(end topic.Offset, wanted int64) (freed int64, all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := 0
	for ; n < len(p.tail) && p.tail[n].Base < end && freed < wanted; n++ {
		freed += int64(len(p.tail[n].Raw))
	}

	if n == len(p.tail) {
		p.tail = nil
		p.lastTailLen = int32(min(n, usualBatchesMax))
		return freed, true
	}

	p.tail = slices.Delete(p.tail, 0, n)

	// Give back the large array that a burst has left.
	if cap(p.tail) > 16*len(p.tail) {
		p.tail = slices.Clone(p.tail)
	}
	return freed, p.tail[0].Base >= end
}

// inMemory returns the range of the records in the tail.
func (p *partition) inMemory() plan.Span {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.tail) == 0 {
		return plan.Span{}
	}
	return plan.Span{Base: int64(p.tail[0].Base), Next: int64(p.end)}
}
