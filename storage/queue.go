package storage

import (
	"sync"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// queuedRotation is a rotation between two batches.
type queuedRotation struct {
	Rotation
	from uint64 // raft index of the first entry in the segment that ends
}

// queue has the batches that are not written to Badger yet, in append order.
type queue struct {
	max int64

	mu      sync.Mutex
	room    *sync.Cond
	chunks  []chunk       // Guarded by mu. The last one grows.
	spare   chunk         // Guarded by mu. Memory for the next chunk.
	bytes   int64         // Guarded by mu. Size of the batches in chunks.
	writing int64         // Guarded by mu. Size of the batches that the writer has taken, but not written yet.
	closed  error         // Guarded by mu. Why the queue is closed; nil = open.
	full    chan struct{} // cap 1. Enough is queued for a write.
}

func (q *queue) init(max int64) {
	q.max = max
	q.room = sync.NewCond(&q.mu)
	q.full = make(chan struct{}, 1)
}

// wait waits until the queue has space.
func (q *queue) wait() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.bytes+q.writing >= q.max && q.closed == nil {
		q.room.Wait()
	}
	return q.closed
}

// put adds batches; parts has the partition of each. The caller has called wait.
func (q *queue) put(parts []*part, bs []Batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, p := range parts {
		if len(q.chunks) == 0 || q.chunks[len(q.chunks)-1].isFull(q.max/2) {
			q.chunks, q.spare = append(q.chunks, q.spare), chunk{}
		}
		q.chunks[len(q.chunks)-1].add(p, &bs[i])
		q.bytes += int64(len(bs[i].Raw))
	}
	if q.isDueLocked() {
		tick.Wake(q.full)
	}
}

// isDueLocked reports whether the oldest chunk is complete.
func (q *queue) isDueLocked() bool {
	return len(q.chunks) > 1 || len(q.chunks) == 1 && q.chunks[0].isFull(q.max/2)
}

// putRotation adds a rotation. The caller has called wait.
func (q *queue) putRotation(c *queuedRotation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunks = append(q.chunks, chunk{rotation: c})
	tick.Wake(q.full)
}

// take removes and returns the oldest chunk. It is empty if nothing is queued, or if the chunk is incomplete and early
// is not set.
func (q *queue) take(early bool) (c chunk) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.chunks) == 0 && early {
		q.spare = chunk{} // the log is idle
	}
	if len(q.chunks) == 0 || !early && !q.isDueLocked() {
		return chunk{}
	}
	c, q.chunks[0] = q.chunks[0], chunk{}
	if q.chunks = q.chunks[1:]; len(q.chunks) == 0 {
		q.chunks = nil
	}
	q.bytes -= c.bytes
	q.writing += c.bytes
	return c
}

// wrote frees the space of the chunk that was taken, and keeps its memory.
func (q *queue) wrote(spare chunk) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writing, q.spare = 0, spare
	q.room.Broadcast()
}

// empty removes everything from the queue.
func (q *queue) empty() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunks, q.bytes, q.writing = nil, 0, 0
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
func (q *queue) size() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes + q.writing
}
