package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Limits of the record buffers that are kept for reuse.
const (
	freeBytesMax     = 32 * DefaultBatchBytes // all buffers together
	freeBlobBytesMax = 2 * DefaultBatchBytes  // a single buffer
)

// producer turns records into batches and batches into frames, and keeps each until its outcome is known. The program
// calls add and publishAtomic, writeLoop calls fill, and readLoop calls onPublished and onRejected.
type producer struct {
	client      *Client
	id          [16]byte
	atomicSlots chan struct{} // a semaphore for the atomic publishes in flight

	mu sync.Mutex
	// All fields below are guarded by mu.

	// The connection.
	sess         *session      // nil while disconnected, and during a move to another session
	drained      chan struct{} // closed when the previous session has no unanswered batches; nil if nobody waits
	refused      error         // why new records are refused, nil if they are not
	closed       bool
	recordLimits batch.Limits

	// The window, which limits the pending records: those that have no outcome yet.
	window       int // the most bytes that may be pending
	pendingBytes int
	waiters      []chan struct{} // one for each call that waits for room
	unrouted     int             // how many batches wait for their topic to be resolved

	// Full queues; see fullqueue.go.
	overloaded    map[*batchQueue]struct{} // queues whose batches may be waiting for room at the broker
	wasOverloaded bool                     // overloaded has ever had an element

	// The topics.
	topics      map[string]*topicState
	active      map[*topicState]struct{} // topics that may have pending batches
	latest      *topicState              // the topic of the latest record, which saves a map lookup
	toResolve   []*topicState            // topics for the next TOPIC_RESOLVE
	refreshedAt time.Time                // when the topics were last checked for new partitions
	firstEpoch  uint64                   // the epoch of new queues; higher than that of every dropped queue

	// Sending.
	atomicQueues  []*batchQueue // one for each of atomicSlots
	ready         []*batchQueue // queues with a batch to send, first come first served
	sentBatches   int           // how many batches are in session.pubs
	trip          roundTrip     // the round-trip time of sess
	gatheredBytes int           // roughly the bytes that were added since ready was last empty
	single        bool          // nothing was pending when the latest record was added
	free          [][]byte      // buffers for the records of new batches
	freeBytes     int           // their total capacity

	// Timeouts.
	tick           uint32    // counts the checks for timeouts, which saves reading the clock for each record
	oldest         time.Time // no pending batch is older than this
	throttledUntil time.Time // until when the broker is known to delay publishes for their quota
}

func newProducer(c *Client) *producer {
	p := &producer{client: c, topics: make(map[string]*topicState), window: c.opts.WindowBytes, refreshedAt: time.Now(),
		atomicSlots: make(chan struct{}, atomicMax), active: make(map[*topicState]struct{}),
		overloaded: make(map[*batchQueue]struct{})}
	rand.Read(p.id[:]) // never fails
	for range atomicMax {
		p.atomicQueues = append(p.atomicQueues, p.newAtomicQueue())
	}
	return p
}

// queues iterates over all queues. mu is held.
func (p *producer) queues(yield func(*batchQueue) bool) {
	for _, t := range p.topics {
		for _, q := range t.parts {
			if !yield(q) {
				return
			}
		}
	}
	for _, q := range p.atomicQueues {
		if !yield(q) {
			return
		}
	}
}

// add copies a record into the open batch of its partition, and returns its future. If the topic's partitions are not
// known yet, the record waits in a batch without a queue while the broker is asked. add itself waits only for room in
// the window.
//
// async says that the caller does not wait for the outcome, so that a failure may stay unread.
func (p *producer) add(ctx context.Context, name string, r *batch.Record, opt PublishOption,
	async bool) (*Future, error) {
	size := batch.MaxRecordLen(r)
	p.mu.Lock()
	defer p.mu.Unlock()

	t, err := p.topicLocked(name)
	if err != nil {
		return nil, err
	}
	if err := checkRecord(name, r, &p.recordLimits); err != nil {
		return nil, err
	}
	if err := p.awaitRoomLocked(ctx, name, size); err != nil {
		return nil, err
	}

	// Waiting for room releases mu, so the topic may have been dropped meanwhile. If it was only idle, look it up again.
	// Otherwise the record fails like the topic's other records.
	if t.err == errIdleTopic {
		t, err = p.topicLocked(name)
		if err != nil {
			return nil, err
		}
	}
	if t.err != nil {
		return nil, t.err
	}

	b, err := p.openBatchLocked(t, r.Key, size, opt)
	if err != nil {
		return nil, err
	}

	p.activateLocked(t) // timeouts and Close look only at active topics

	// The caller may write a lone record itself, which is faster than waking writeLoop. But the first record of a burst
	// should wait for writeLoop, so that others can join its batch. Guess from the previous record: if nothing was pending
	// then either, the program publishes one record at a time.
	alone := p.pendingBytes == 0 && p.single
	p.single = p.pendingBytes == 0

	before := b.bytes()
	f := b.add(0, r)
	if async {
		f.markAsync()
	}
	p.pendingBytes += b.bytes() - before

	if b.queue == nil {
		return f, nil // routeLocked queues the batch once the topic is resolved
	}
	if alone && p.writeAloneLocked(b.queue) {
		return f, nil
	}

	p.gatheredBytes += size
	p.offerLocked(b.queue) // wakes writeLoop if a frame is due
	return f, nil
}

// awaitRoomLocked waits until n more bytes fit in the window. mu is released while waiting.
func (p *producer) awaitRoomLocked(ctx context.Context, name string, n int) error {
	for p.refused == nil && !p.hasRoomLocked(name, n) {
		room := make(chan struct{})
		p.waiters = append(p.waiters, room)
		p.mu.Unlock()

		select {
		case <-room:
		case <-ctx.Done():
		}

		p.mu.Lock()
		if ctx.Err() != nil {
			return fmt.Errorf("publish %q: not sent, the window of %d bytes is full of unacknowledged records: %w; publish "+
				"more slowly, or check the brokers with 'waxwing cluster status'", name, p.window, contextError(ctx))
		}
	}

	if p.refused != nil {
		return fmt.Errorf("publish %q: %w", name, p.refused)
	}
	return nil
}

// openBatchLocked returns the batch that takes a record of n bytes.
func (p *producer) openBatchLocked(t *topicState, key []byte, n int, opt PublishOption) (*pubBatch, error) {
	if len(t.parts) == 0 {
		return p.unroutedBatchLocked(t, key, n, opt), nil
	}
	q, err := t.pick(key, n, opt)
	if err != nil {
		return nil, err
	}
	if !p.takesLocked(q.open, n) {
		q.push(p.newBatchLocked(t.name, n))
	}
	return q.open, nil
}

// takesLocked reports whether a new record of n bytes may join b. The records of a batch time out together, so a batch
// takes none after the tick in which it began. Otherwise, a record late in an outage would fail at once.
func (p *producer) takesLocked(b *pubBatch, n int) bool {
	return p.fitsLocked(b, 1, n) && b.tick == p.tick
}

// fitsLocked reports whether b has room for this many more records, with n bytes in total. A nil batch has none.
func (p *producer) fitsLocked(b *pubBatch, records uint32, n int) bool {
	return b != nil && int(b.parts[0].Count+records) <= p.recordLimits.Records &&
		b.bytes()+n <= min(p.client.opts.BatchBytes, p.recordLimits.Bytes)
}

// blobLocked returns an empty buffer for records: a free one of any size, or else a new one of n bytes.
func (p *producer) blobLocked(n int) []byte {
	if last := len(p.free) - 1; last >= 0 {
		b := p.free[last]
		p.free[last] = nil
		p.free = p.free[:last]
		p.freeBytes -= cap(b)
		return b
	}
	return make([]byte, 0, n)
}

// finishLocked removes a batch from its queue and completes its futures.
func (p *producer) finishLocked(b *pubBatch, err error) {
	if b.queue != nil {
		b.queue.remove(b)
	}

	b.err = err
	p.pendingBytes -= b.bytes()

	// Keep the buffers for new batches, unless the compressor is still reading them.
	for i := range b.parts {
		blob := &b.parts[i].Records
		if n := cap(*blob); b.pins == 0 && n > 0 && n <= freeBlobBytesMax && p.freeBytes+n <= freeBytesMax {
			p.free = append(p.free, (*blob)[:0])
			p.freeBytes += n
		}
		*blob = nil
	}

	b.futures = nil
	b.completeWithMerged()
	if b.whole != nil {
		b.whole.finishPiece(b)
	}
	p.wakeAllLocked()
}

// attach sends all pending batches over a new session, and adopts the limits of its broker.
func (p *producer) attach(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.sess, p.recordLimits = s, recordLimits(&s.welcome.Limits)
	p.window = int(min(uint64(p.client.opts.WindowBytes), s.welcome.Limits.WindowBytes))
	if !p.closed {
		p.refused = nil
	}

	// Ask again about all topics whose answer may have been lost with the old session.
	p.toResolve = nil
	for _, t := range p.topics {
		if t.refreshing {
			p.toResolve = append(p.toResolve, t)
		}
	}

	for q := range p.queues {
		p.offerLocked(q)
	}
	p.resolveLocked()
}

// switchSession sends batches over s from now on. With nil, they wait for the next session. Calls must not overlap.
func (p *producer) switchSession(s *session) {
	p.mu.Lock()
	old := p.sess
	if old == s && !p.closed && s != nil {
		// The main session may have been refused and accepted again, while the one to the leader lasted.
		p.refused = nil
	}
	p.mu.Unlock()

	if old == s {
		return
	}
	if old != nil {
		p.leave(old)
	}
	if s != nil {
		p.attach(s)
	}
}

// leave stops using a session. It waits up to drainTimeout for answers. Batches without one are sent again over the
// next session, and their late answers are ignored.
func (p *producer) leave(s *session) {
	// Stop sending. attach builds the list of ready queues again.
	p.mu.Lock()
	p.sess = nil
	for _, q := range p.ready {
		q.ready = false
	}
	p.ready = p.ready[:0]

	p.drained = make(chan struct{})
	drained := p.drained
	p.drainedLocked(s) // closes the channel at once if nothing is in flight
	p.mu.Unlock()

	// If the session still works, its answers save sending the batches twice.
	timeout := time.NewTimer(drainTimeout)
	defer timeout.Stop()

	select {
	case <-drained:
	case <-s.done:
	case <-timeout.C:
	}

	err := s.reason()
	if err == nil {
		err = errMoved
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.sentBatches = 0
	p.trip = roundTrip{}

	// The IDs stay in the map, so that a late answer is ignored. An unknown ID would end the session.
	for id := range s.pubs {
		s.pubs[id] = nil
	}

	// The unanswered batches may be stored. They keep their sequences, so that the broker recognises the repeats.
	for q := range p.queues {
		q.connectionLost(err)
	}
}

// drainedLocked ends the wait of leave once every batch has its answer.
func (p *producer) drainedLocked(s *session) {
	if p.drained != nil && p.sess == nil && len(s.pubs) == 0 {
		close(p.drained)
		p.drained = nil
	}
}

// waitsFor reports whether a batch that was sent over s has no answer yet.
func (p *producer) waitsFor(s *session) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(s.pubs) > 0
}

// inUse reports whether the program publishes.
func (p *producer) inUse() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.topics) > 0
}

// closing reports whether Client.Close has been called.
func (p *producer) closing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

// refuseNew refuses new records from now on.
func (p *producer) refuseNew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.refused = ErrClosed
	p.wakeAllLocked()
}

func (p *producer) wakeAllLocked() {
	for _, room := range p.waiters {
		close(room)
	}
	p.waiters = p.waiters[:0]
}

// failAll fails all pending batches, and refuses new records until the next attach.
func (p *producer) failAll(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused = err
	for _, t := range p.topics {
		p.failTopicLocked(t, fmt.Errorf("publish %q: %w", t.name, err))
	}
	for _, q := range p.atomicQueues {
		p.failPartitionLocked(q, fmt.Errorf("publish: %w", err))
	}
	p.wakeAllLocked()
}

// awaitOutcomes waits until every record that was added before is stored or has failed.
func (p *producer) awaitOutcomes(ctx context.Context) error {
	for _, b := range p.pendingBatches() {
		select {
		case <-b.done.channel():
		case <-ctx.Done():
			return contextError(ctx)
		}
	}

	// Batches that were merged into these complete a moment later, before mu is released. Taking mu waits for them.
	p.mu.Lock()
	defer p.mu.Unlock()
	return nil
}

// pendingBatches returns the batches of all topics that have no outcome yet.
func (p *producer) pendingBatches() []*pubBatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deactivateLocked()
	var all []*pubBatch
	for t := range p.active {
		for b := range t.pendingBatches {
			all = append(all, cmp.Or(b.whole, b)) // a piece never completes if it is split again
		}
	}
	return all
}

// onThrottled notes that the broker delays publishes for their quota. The broker repeats that event about once a
// second, so each one is taken to hold for two.
func (p *producer) onThrottled() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.throttledUntil = time.Now().Add(2 * time.Second)
}

// expire fails the batches that are older than the request timeout. lastErr says why there is no connection, if there
// is none.
func (p *producer) expire(now time.Time, lastErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	limit := p.client.opts.RequestTimeout
	if limit < 0 {
		return
	}

	p.tick++

	// Walk the topics only if some batch may be too old. Waiting for a quota is no failure, so the timeout starts
	// again when throttling ends.
	if now.Sub(p.oldest) <= limit || now.Sub(p.throttledUntil) <= limit {
		return
	}

	p.deactivateLocked()
	p.oldest = now
	for t := range p.active {
		p.expireUnroutedLocked(t, now, lastErr)
		for _, q := range t.parts {
			p.expireLocked(q, now, lastErr)
		}
		for b := range t.pendingBatches {
			if b.created.Before(p.oldest) {
				p.oldest = b.created
			}
		}
	}
}

func (p *producer) expireLocked(q *batchQueue, now time.Time, lastErr error) {
	limit := p.client.opts.RequestTimeout

	for len(q.batches) > 0 && now.Sub(q.batches[0].created) > limit {
		b := q.batches[0]
		if b.lastErr == nil {
			b.lastErr = lastErr
		}
		p.abandonLocked(b, fmt.Errorf("publish %q: %w", q.topic.name, timeoutError(limit, b.lastErr)))
	}
	q.renumberIfDue()
	p.offerLocked(q)
}

func timeoutError(limit time.Duration, last error) error {
	if last == nil {
		return fmt.Errorf("%w after %s without a response; check that most nodes run: waxwing cluster status",
			ErrTimeout, limit)
	}
	return fmt.Errorf("%w after %s: %w", ErrTimeout, limit, last)
}

// abandonLocked fails a batch without waiting for its answer. If it may be in the log, its outcome is unknown.
func (p *producer) abandonLocked(b *pubBatch, err error) {
	q := b.queue
	switch {
	case b.maybeStored():
		q.renumber = true // a higher epoch keeps the batch from being stored after later ones
		err = b.unknownOutcome(err)
	case b.state == rejected:
		q.leaveGap(b)
	}
	p.finishLocked(b, err)
}
