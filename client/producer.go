package client

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Limits of the buffers that are kept for reuse: of all together, and of each.
const (
	freeBytesMax     = 32 * DefaultBatchBytes
	freeBlobBytesMax = 2 * DefaultBatchBytes
)

// producer turns records into batches and batches into frames, and keeps each until its outcome is known. The program
// calls add and publishAtomic, writeLoop calls fill, and readLoop calls onPublished and onRejected.
type producer struct {
	client *Client
	id     [16]byte
	slots  chan struct{} // one for each atomic publish in flight

	mu sync.Mutex
	// Guarded by mu.
	sess         *session      // nil while disconnected, or between two
	drained      chan struct{} // closed when the previous session has no unanswered batches; nil if nobody waits
	refused      error         // why new records are refused, nil if they are not
	closed       bool
	recordLimits batch.Limits
	window       int  // bytes that may be unresolved
	used         int  // unresolved bytes
	single       bool // nothing was unresolved when the latest record was added
	waiters      []chan struct{}
	topics       map[string]*topicState
	active       map[*topicState]struct{} // topics that may have unresolved batches
	atomic       []*batchQueue            // as many as slots
	latest       *topicState              // of the latest record: saves the map look-up
	ready        []*batchQueue            // sendable ones, first come first served
	sent         int                      // batches in session.pubs
	trip         roundTrip                // of sess
	gathered     int                      // about the bytes that were added since ready was empty
	asking       []*topicState            // to be named in the next TOPIC_RESOLVE
	unrouted     int                      // batches that wait for their topic to be resolved
	floor        uint64                   // first epoch of a partition that is new to us
	free         [][]byte                 // buffers for the records of new batches
	freeBytes    int                      // their capacity
	oldest       time.Time                // no unresolved batch was made before it
	throttled    time.Time                // until when the broker is known to delay publishes for their quota
	lookedAt     time.Time                // when topics were last checked for new partitions
}

func newProducer(c *Client) *producer {
	p := &producer{client: c, topics: make(map[string]*topicState), window: c.opts.WindowBytes, lookedAt: time.Now(),
		slots: make(chan struct{}, atomicMax), active: make(map[*topicState]struct{})}
	rand.Read(p.id[:]) // never fails
	for range atomicMax {
		p.atomic = append(p.atomic, p.newAtomicQueue())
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
	for _, q := range p.atomic {
		if !yield(q) {
			return
		}
	}
}

// add copies the record into the open batch of its partition. It waits only for room in the window.
func (p *producer) add(ctx context.Context, name string, r *batch.Record, opt PublishOption,
	scope *failureSet) (*Future, error) {
	n := batch.MaxRecordLen(r)
	p.mu.Lock()
	defer p.mu.Unlock()

	t, err := p.topicLocked(name)
	if err != nil {
		return nil, err
	}
	if err := checkRecord(name, r, &p.recordLimits); err != nil {
		return nil, err
	}
	if err := p.awaitRoomLocked(ctx, name, n); err != nil {
		return nil, err
	}

	if t.err == errIdleTopic {
		if t, err = p.topicLocked(name); err != nil {
			return nil, err
		}
	}

	if t.err != nil { // forgotten while we waited
		return nil, t.err
	}

	b, err := p.openBatchLocked(t, r.Key, n, opt)
	if err != nil {
		return nil, err
	}

	p.activateLocked(t)

	// The first record of a burst waits for writeLoop, so that others may join it. A program that sent only one last
	// time probably does so again.
	alone := p.used == 0 && p.single
	p.single = p.used == 0
	before := b.bytes()
	f := b.add(0, r)
	f.assign(scope)
	p.used += b.bytes() - before
	if b.queue != nil && !(alone && p.writeAloneLocked(b.queue)) {
		p.gathered += n
		p.offerLocked(b.queue)
	}
	return f, nil
}

// awaitRoomLocked waits until n more bytes fit in the window, or the window is empty. mu is released while waiting.
func (p *producer) awaitRoomLocked(ctx context.Context, name string, n int) error {
	for p.refused == nil && p.used > 0 && p.used+p.unrouted*unroutedOverheadBytes+n > p.window {
		room := make(chan struct{})
		p.waiters = append(p.waiters, room)
		p.mu.Unlock()

		select {
		case <-room:
		case <-ctx.Done():
		}

		p.mu.Lock()
		if ctx.Err() != nil {
			return fmt.Errorf("publish %q: not sent, the window of %d bytes is full of unacknowledged records: %w",
				name, p.window, ended(ctx))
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
	if !p.fitsLocked(q.open, 1, n) {
		q.push(p.newBatchLocked(t.name, n))
	}
	return q.open, nil
}

// fitsLocked reports whether a batch takes more records, of n bytes together. b may be nil.
func (p *producer) fitsLocked(b *pubBatch, records uint32, n int) bool {
	return b != nil && int(b.parts[0].Count+records) <= p.recordLimits.Records &&
		b.bytes()+n <= min(p.client.opts.BatchBytes, p.recordLimits.Bytes)
}

func (p *producer) blobLocked(n int) []byte {
	if last := len(p.free) - 1; last >= 0 {
		b := p.free[last]
		p.free[last], p.free, p.freeBytes = nil, p.free[:last], p.freeBytes-cap(b)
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
	p.used -= b.bytes()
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
	p.wakeAllLocked()
}

// attach sends all unresolved batches over a new session.
func (p *producer) attach(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.sess, p.recordLimits = s, recordLimits(&s.welcome.Limits)
	p.window = int(min(uint64(p.client.opts.WindowBytes), s.welcome.Limits.WindowBytes))
	if !p.closed {
		p.refused = nil
	}

	p.asking = nil
	for _, t := range p.topics {
		if t.refreshing {
			p.asking = append(p.asking, t)
		}
	}

	for q := range p.queues {
		p.offerLocked(q)
	}
	p.resolveLocked()
}

// switchSession sends batches over s from now on; nil = there is no session. Calls must not overlap.
func (p *producer) switchSession(s *session) {
	p.mu.Lock()
	old := p.sess
	if old == s && !p.closed && s != nil {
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
	p.mu.Lock()
	p.sess = nil
	for _, q := range p.ready {
		q.ready = false
	}

	p.ready = p.ready[:0]
	p.drained = make(chan struct{})
	drained := p.drained
	p.drainedLocked(s)
	p.mu.Unlock()

	late := time.NewTimer(drainTimeout)
	defer late.Stop()

	select {
	case <-drained:
	case <-s.done:
	case <-late.C:
	}

	err := s.reason()
	if err == nil {
		err = errMoved
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.sent, p.trip = 0, roundTrip{}
	for id := range s.pubs {
		s.pubs[id] = nil
	}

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

// failAll fails all unresolved batches, and refuses new records until the next attach.
func (p *producer) failAll(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused = err
	for _, t := range p.topics {
		p.failTopicLocked(t, fmt.Errorf("publish %q: %w", t.name, err))
	}
	for _, q := range p.atomic {
		p.failPartitionLocked(q, fmt.Errorf("publish: %w", err))
	}
	p.wakeAllLocked()
}

// awaitOutcomes waits until every record that was added before is stored or has failed.
func (p *producer) awaitOutcomes(ctx context.Context) error {
	for _, b := range p.unresolved() {
		select {
		case <-b.done.channel():
		case <-ctx.Done():
			return ended(ctx)
		}
	}

	// Batches that were merged into these complete a moment later, under the same lock.
	p.mu.Lock()
	defer p.mu.Unlock()
	return nil
}

// unresolved returns all batches without an outcome.
func (p *producer) unresolved() []*pubBatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deactivateLocked()
	var all []*pubBatch
	for t := range p.active {
		all = slices.AppendSeq(all, t.unresolved)
		for _, q := range t.parts {
			q.open = nil // later records are not waited for
		}
	}
	return all
}

// onThrottled notes that publishes wait for their quota. The broker says so about once a second.
func (p *producer) onThrottled() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.throttled = time.Now().Add(2 * time.Second)
}

// expire ends batches that are older than the request timeout. It looks at the topics only when one may be that old.
// Waiting for a quota is no failure, so the time starts again when it ends.
func (p *producer) expire(now time.Time, lastErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if limit := p.client.opts.RequestTimeout; limit < 0 || now.Sub(p.oldest) <= limit ||
		now.Sub(p.throttled) <= limit {
		return
	}

	p.deactivateLocked()
	p.oldest = now
	for t := range p.active {
		p.expireUnroutedLocked(t, now, lastErr)
		for _, q := range t.parts {
			p.expireLocked(q, now, lastErr)
		}
		for b := range t.unresolved {
			if b.born.Before(p.oldest) {
				p.oldest = b.born
			}
		}
	}
}

func (p *producer) expireLocked(q *batchQueue, now time.Time, lastErr error) {
	limit := p.client.opts.RequestTimeout
	for len(q.batches) > 0 && now.Sub(q.batches[0].born) > limit {
		b := q.batches[0]
		if b.last == nil {
			b.last = lastErr
		}
		p.abandonLocked(b, fmt.Errorf("publish %q: %w", q.topic.name, timeoutError(limit, b.last)))
	}
	q.settle()
	p.offerLocked(q)
}

func timeoutError(limit time.Duration, last error) error {
	if last == nil {
		return fmt.Errorf("%w after %s without an answer", ErrTimeout, limit)
	}
	return fmt.Errorf("%w after %s: %w", ErrTimeout, limit, last)
}

// abandonLocked ends a batch without waiting for its answer.
func (p *producer) abandonLocked(b *pubBatch, err error) {
	q := b.queue
	switch {
	case b.maybeStored():
		q.renumber = true // the higher epoch fences it
		err = b.unknownOutcome(err)
	case b.state == rejected:
		q.leaveGap(b)
	}
	p.finishLocked(b, err)
}
