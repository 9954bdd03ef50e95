package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// metadataEvery is how often topics in use are checked for new partitions.
const metadataEvery = 5 * time.Minute

// resolvesMax is the most TOPIC_RESOLVE requests in flight. Further topics wait, and then share one request.
const resolvesMax = 4

// partitionsMax is the most partitions that a broker may announce for a topic.
const partitionsMax = 10_000

// topicState is what the producer knows about a topic. All of it is guarded by
// producer.mu.
type topicState struct {
	producer    *producer
	name        string
	known       chan struct{} // closed once refreshing is over or err is set; nil if nobody waits
	refreshing  bool          // the broker is being asked; nothing is sent meanwhile
	err         error         // why the producer has dropped the topic
	incarnation uint64
	parts       []*batchQueue   // one queue for each partition; empty until the topic is resolved
	unrouted    []unroutedBatch // records that wait until the topic is resolved
	sticky      uint32          // modulo len(parts), the partition for records without a key
	retry       backoff
	active      bool // the topic is in producer.active
	used        bool // the topic was used since producer.refreshedAt

	compression compressBackoff
}

// topicLocked returns the state of a topic. For a new topic it asks the broker, without waiting for the answer.
func (p *producer) topicLocked(name string) (*topicState, error) {
	if t := p.latest; t != nil && t.name == name {
		t.used = true
		return t, nil
	}
	if p.refused != nil {
		return nil, fmt.Errorf("publish %q: %w", name, p.refused)
	}
	if t := p.topics[name]; t != nil {
		p.latest, t.used = t, true
		return t, nil
	}

	if _, err := topic.ParseName(name); err != nil {
		return nil, &RejectedError{Op: "publish", Resource: name, Code: protocol.CodeInvalid, Text: err.Error()}
	}

	t := &topicState{producer: p, name: name, refreshing: true, used: true, sticky: rand.Uint32()}
	p.topics[name] = t
	tick.Wake(p.client.wakeLeaderLoop) // the producer now needs to know the leader
	p.toResolve = append(p.toResolve, t)
	p.resolveLocked()
	return t, nil
}

// awaitTopicLocked waits for the broker's description of a topic. mu is released while waiting.
func (p *producer) awaitTopicLocked(ctx context.Context, t *topicState) error {
	ctx, cancel := p.client.bounded(ctx)
	defer cancel()

	for t.err == nil && (t.refreshing || len(t.parts) == 0) {
		if ctx.Err() != nil {
			return fmt.Errorf("publish %q: not sent, the broker has not described the topic: %w", t.name, contextError(ctx))
		}
		if t.known == nil {
			t.known = make(chan struct{})
		}

		known := t.known
		p.mu.Unlock()

		select {
		case <-known:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}

	return t.err
}

// pendingBatches yields the topic's batches that have no outcome yet.
func (t *topicState) pendingBatches(yield func(*pubBatch) bool) {
	for _, u := range t.unrouted {
		if !yield(u.batch) {
			return
		}
	}
	for _, q := range t.parts {
		for _, b := range q.batches {
			if !yield(b) {
				return
			}
		}
	}
}

func (t *topicState) wakeWaiters() {
	if t.known != nil {
		close(t.known)
		t.known = nil
	}
}

// pick chooses the record's partition: the one asked for, the one of the key, or the
// sticky one, which changes with every batch.
func (t *topicState) pick(key []byte, size int, opt PublishOption) (*batchQueue, error) {
	count := uint32(len(t.parts))
	n, chosen, err := t.choosePartition(key, &opt)
	if err != nil {
		return nil, err
	}
	if chosen || count == 1 {
		return t.parts[n], nil
	}
	if !t.producer.takesLocked(t.parts[t.sticky%count].open, size) {
		t.sticky++
	}
	return t.parts[t.sticky%count], nil
}

// choosePartition returns the partition that the options or the key determine, if they do. If the requested partition
// is unknown, it fails, and also looks the topic up again: the partition may have been added since.
func (t *topicState) choosePartition(key []byte, opt *PublishOption) (n uint32, chosen bool, err error) {
	n, chosen, err = opt.choosePartition(t.name, key, uint32(len(t.parts)))
	if s := t.producer.sess; err != nil && s != nil && s.resolves == 0 {
		t.producer.sendResolveLocked(s, []*topicState{t}, false)
	}
	return n, chosen, err
}

// resolveLocked asks the broker about the topics in p.toResolve, and lets the policy's auto_create rules make the
// missing ones. If the connection is lost first, attach asks again.
func (p *producer) resolveLocked() {
	for s := p.sess; s != nil && len(p.toResolve) > 0 && s.resolves < resolvesMax; {
		n := min(len(p.toResolve), protocol.FramePartitionsMax)
		p.sendResolveLocked(s, p.toResolve[:n:n], true)
		p.toResolve = p.toResolve[n:]
	}
}

// refreshTopics asks about every topic in use from time to time, because a topic may get
// more partitions without anything failing.
func (p *producer) refreshTopics(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sess == nil || now.Sub(p.refreshedAt) < metadataEvery {
		return
	}
	p.refreshedAt = now
	p.forgetIdleLocked()
	for topics := range slices.Chunk(slices.Collect(maps.Values(p.topics)), protocol.FramePartitionsMax) {
		p.sendResolveLocked(p.sess, topics, false)
	}
}

// sendResolveLocked sends one TOPIC_RESOLVE. needed says that records wait for the answer. Otherwise the request is
// only a refresh, which creates no topic and ignores errors.
func (p *producer) sendResolveLocked(s *session, topics []*topicState, needed bool) {
	m := &protocol.TopicResolve{Names: make([]string, len(topics)), After: s.applied.Load()}
	if needed && p.client.opts.DisableAutoCreate {
		m.After = protocol.AfterLinearizable // another client may just have created the topic
	} else {
		m.Create = needed
	}

	for i, t := range topics {
		m.Names[i] = t.name
	}

	s.resolves++
	s.send(m, func(answer protocol.Message, err error) {
		// If the session has ended, send calls this function at once, while mu is still held. So an error must not lead to
		// onResolved.
		if err == nil && !p.onResolved(s, topics, needed, answer) {
			s.fail(fmt.Errorf("%w: %v for %d topics", rpc.ErrUnexpectedResponse, answer.Kind(), len(topics)))
		}
	})
}

// onResolved handles the answer to TOPIC_RESOLVE. It returns false if the answer does not fit the request, which ends
// the session.
func (p *producer) onResolved(s *session, topics []*topicState, needed bool, answer protocol.Message) bool {
	// The answer is either one ERROR for all topics, or a list with an error for each topic that failed.
	var failures partErrors
	requestErr, _ := answer.(*protocol.Error)
	m, _ := answer.(*protocol.TopicsResolved)
	if requestErr == nil {
		if m == nil || len(m.Topics) != len(topics) || !partErrors(m.Errors).fit(len(topics)) {
			return false
		}
		failures = m.Errors
		s.sawApplied(m.Applied)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for i, t := range topics {
		switch failure := cmp.Or(requestErr, failures.take(i)); {
		case t.err != nil, failure != nil && !needed:
			// The topic was dropped meanwhile, or a mere refresh has failed: nothing changes.
		case failure != nil:
			p.resolveFailedLocked(t, failure)
		case m.Topics[i].Partitions == 0 || m.Topics[i].Partitions > partitionsMax:
			return false
		default:
			p.describeLocked(t, &m.Topics[i])
		}
	}

	// There is room for another request now.
	s.resolves--
	p.resolveLocked()
	return true
}

// resolveFailedLocked asks again after a pause if the error is temporary. Otherwise it fails the topic's records.
func (p *producer) resolveFailedLocked(t *topicState, m *protocol.Error) {
	if !retryable(m) && m.Outcome != protocol.OutcomeUnknown {
		p.failTopicLocked(t, translate("publish", t.name, p.client.identity(), m))
		return
	}
	time.AfterFunc(t.retry.next(), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if t.refreshing && t.err == nil {
			p.toResolve = append(p.toResolve, t)
			p.resolveLocked()
		}
	})
}

// describeLocked stores the broker's description of a topic. If the topic was recreated with fewer partitions, the
// batches of the others fail.
func (p *producer) describeLocked(t *topicState, m *protocol.ResolvedTopic) {
	if t.incarnation != m.Incarnation {
		t.recreated(m.Incarnation)
	}

	// A call may still be waiting for this answer, so the topic must not be dropped as idle before that wakes up.
	t.used = t.used || t.refreshing
	t.refreshing = false
	t.retry.reset()

	n := int(m.Partitions)
	for len(t.parts) > n {
		last := t.parts[len(t.parts)-1]
		t.parts = t.parts[:len(t.parts)-1]
		p.failPartitionLocked(last, &RecreatedEvent{Topic: t.name})
	}

	for len(t.parts) < n {
		t.parts = append(t.parts, newBatchQueue(t, uint32(len(t.parts)), p.id, p.firstEpoch))
	}

	p.routeLocked(t)
	for _, q := range t.parts {
		p.offerLocked(q)
	}
	t.wakeWaiters()
}

// recreated adopts a new incarnation of the topic. Its partitions are new, so their sequences must start from 0.
func (t *topicState) recreated(inc uint64) {
	t.incarnation = inc
	for _, q := range t.parts {
		q.renumber = true
		q.renumberIfDue()
	}
}

// failTopicLocked fails all batches of the topic and forgets it, so that the next record asks again.
func (p *producer) failTopicLocked(t *topicState, err error) {
	t.err = err
	delete(p.topics, t.name)
	p.failUnroutedLocked(t, len(t.unrouted), err)
	if p.latest == t {
		p.latest = nil
	}
	for _, q := range t.parts {
		p.failPartitionLocked(q, err)
	}
	t.wakeWaiters()
}

// failPartitionLocked fails all batches of the partition. If the partition comes back, it uses a new epoch: with an old
// sequence, a new record would look like a duplicate.
func (p *producer) failPartitionLocked(q *batchQueue, err error) {
	p.firstEpoch = max(p.firstEpoch, q.epoch+1)
	if q.timer != nil {
		q.timer.Stop()
	}
	for len(q.batches) > 0 {
		p.abandonLocked(q.batches[0], err)
	}
}
