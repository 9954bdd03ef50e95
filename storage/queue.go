package storage

import (
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/prefetch"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// queuedRotation is a rotation between two batches.
type queuedRotation struct {
	Rotation
	from uint64 // raft index of the first entry in the segment that ends
}

// queue has the chunks that are not written to Badger yet, in append order.
type queue struct {
	max   int64
	bytes atomic.Int64 // size of the batches that Badger does not have yet; changed with mu held

	mu     sync.Mutex
	room   *sync.Cond
	chunks []chunk       // Guarded by mu. The last one grows.
	number uint64        // Guarded by mu. The number of the newest chunk.
	cache  cache         // Guarded by mu.
	closed error         // Guarded by mu. Why the queue is closed; nil = open.
	full   chan struct{} // cap 1. Enough is queued for a write.

	stalls    int  // Guarded by mu. How many of the writer and the sealer are waiting for disk space.
	unblocked bool // Guarded by mu. See Log.Unblock.
}

// queuedChunksMax limits the queue to about 64 MiB while few partitions are written, because their chunks are small.
const queuedChunksMax = 16

func (q *queue) init(max, tailBytes int64) {
	q.max, q.cache.max = max, tailBytes
	q.room = sync.NewCond(&q.mu)
	q.full = make(chan struct{}, 1)
}

// wait waits until the queue has space.
func (q *queue) wait() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.isFullLocked() && q.closed == nil {
		q.room.Wait()
	}
	return q.closed
}

// isFullLocked reports whether appends must wait. While the disk is full, the queue uses all its memory, because reads
// wait for the entries that are committed but not appended.
func (q *queue) isFullLocked() bool {
	if q.stalls > 0 {
		return q.bytes.Load() >= q.max && !q.unblocked
	}
	return q.bytes.Load() >= q.max || len(q.chunks) >= queuedChunksMax
}

// addStalls counts a goroutine that begins (1) or ends (-1) waiting for disk space.
func (q *queue) addStalls(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stalls += n
	q.room.Broadcast()
}

// put appends each batch bs[i] to its partition parts[i], and stops at the first error. It returns the waiters to wake,
// and the size of the appended batches. The caller has called wait.
func (q *queue) put(parts []*partition, bs []Batch) (waiters []*Waiter, bytes int64, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	prefetchLocked(parts)
	for i, p := range parts {
		var more []*Waiter
		if more, err = q.growingLocked().add(p, &bs[i]); err != nil {
			break
		}
		waiters = append(waiters, more...)
		bytes += int64(len(bs[i].Raw))
	}

	q.bytes.Add(bytes)
	q.cache.bytes += bytes
	if q.isDueLocked() {
		tick.Wake(q.full)
	}
	return waiters, bytes, err
}

// prefetchLocked loads into the processor's cache the first and the last field of each partition, and of the slot for
// its next batch. The cache misses then overlap, instead of stalling put one after the other.
func prefetchLocked(parts []*partition) {
	for _, p := range parts {
		prefetch.Word(p.chunk + uint64(p.id))
	}
	for _, p := range parts {
		if n := len(p.tail); n < cap(p.tail) {
			next := &p.tail[:n+1][n]
			prefetch.Word(uint64(next.Partition) + next.chunk)
		}
	}
}

// growingLocked returns the chunk for the next batch.
func (q *queue) growingLocked() *chunk {
	if len(q.chunks) == 0 || q.chunks[len(q.chunks)-1].isFull(q.chunkBytesMax()) {
		q.number++
		q.chunks = append(q.chunks, chunk{number: q.number})
	}
	return &q.chunks[len(q.chunks)-1]
}

// chunkBytesMax returns the maximum size of a chunk. It leaves an eighth of the queue for the batches that arrive while
// the writer begins to write the chunk.
func (q *queue) chunkBytesMax() int64 { return q.max / 8 * 7 }

// isDueLocked reports whether the oldest chunk is complete.
func (q *queue) isDueLocked() bool {
	return len(q.chunks) > 1 || len(q.chunks) == 1 && q.chunks[0].isFull(q.chunkBytesMax())
}

// isBehind reports whether the writer must not pause: the next chunk waits for it, or memory gets short.
func (q *queue) isBehind() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isDueLocked() || q.bytes.Load() > q.max/2
}

// putRotation adds a rotation. The caller has called wait.
func (q *queue) putRotation(rotation *queuedRotation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunks = append(q.chunks, chunk{rotation: rotation})
	tick.Wake(q.full)
}

// take removes and returns the oldest chunk. It is empty if nothing is queued, or if the chunk is incomplete and early
// is not set.
func (q *queue) take(early bool) (c chunk) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.chunks) == 0 || !early && !q.isDueLocked() {
		return chunk{}
	}

	c = q.chunks[0]
	q.chunks[0] = chunk{}
	q.chunks = q.chunks[1:]
	if len(q.chunks) == 0 {
		q.chunks = nil
	}

	q.room.Broadcast()
	return c
}

// wrote frees the space of batches that Badger has now. If cached is set, they stay in the tails while there is room.
func (q *queue) wrote(shares []chunkShare, bytes int64, cached bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.cache.wrote(shares, cached)
	q.bytes.Add(-bytes)
	q.room.Broadcast()
}

// empty removes everything from the queue and the cache. The caller also empties the tails.
func (q *queue) empty() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunks = nil
	q.cache.order = nil
	q.cache.bytes = 0
	q.bytes.Store(0)
	q.room.Broadcast()
}

// close makes all calls of wait return the first reason that close was called with.
func (q *queue) close(why error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed == nil {
		q.closed = why
	}
	q.room.Broadcast()
}

// size returns the size of the batches that Badger does not have yet.
func (q *queue) size() int64 { return q.bytes.Load() }

// tailBytes returns the total size of all tails.
func (q *queue) tailBytes() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.cache.bytes
}
