package storage

import "sync"

// chunk is what the writer takes at a time: either batches in append order, or one rotation.
type chunk struct {
	batches  []Batch
	bytes    int64
	rotation *queuedRotation
}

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
	usual   int           // Guarded by mu. Number of batches in the last chunk taken, an estimate for the next one.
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

// put adds a batch. The caller has called wait.
func (q *queue) put(b *Batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	last := len(q.chunks) - 1
	if last < 0 || q.chunks[last].rotation != nil || q.chunks[last].bytes >= chunkBytesMax {
		q.chunks = append(q.chunks, chunk{batches: make([]Batch, 0, q.usual)})
		last++
	}
	c := &q.chunks[last]
	c.batches = append(c.batches, *b)
	c.bytes += int64(len(b.Raw))
	if q.bytes += int64(len(b.Raw)); q.bytes >= min(chunkBytesMin, q.max/2) {
		q.tell()
	}
}

// putRotation adds a rotation. The caller has called wait.
func (q *queue) putRotation(c *queuedRotation) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunks = append(q.chunks, chunk{rotation: c})
	q.tell()
}

func (q *queue) tell() {
	select {
	case q.full <- struct{}{}:
	default:
	}
}

// take removes and returns the oldest chunk, of at most about chunkBytesMax. It is empty if nothing is queued.
func (q *queue) take() (c chunk) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.chunks) == 0 {
		return chunk{}
	}
	c, q.chunks[0] = q.chunks[0], chunk{}
	if q.chunks = q.chunks[1:]; len(q.chunks) == 0 {
		q.chunks = nil
	}
	if c.rotation == nil {
		q.usual = len(c.batches)
	}
	q.bytes -= c.bytes
	q.writing += c.bytes
	return c
}

// wrote frees the space of the chunk that was taken.
func (q *queue) wrote() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writing = 0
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
