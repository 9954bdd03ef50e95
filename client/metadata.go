package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// metadataEvery is how often topics in use are checked for new partitions.
const metadataEvery = 5 * time.Minute

// resolvesMax is how many TOPIC_RESOLVE are in flight. New topics gather for the next one meanwhile.
const resolvesMax = 4

// partitionsMax is the most partitions that a broker may announce for a topic.
const partitionsMax = 10_000

// topicState is what the producer knows about a topic. All of it is guarded by
// producer.mu.
type topicState struct {
	producer   *producer
	name       string
	known      chan struct{} // closed once refreshing is over or err is set; nil = nobody waits
	refreshing bool          // the broker is being asked; nothing is sent meanwhile
	err        error         // the topic cannot be used; it is then forgotten
	inc        uint64
	parts      []*batchQueue   // none until it is resolved
	unrouted   []unroutedBatch // its records until then
	sticky     uint32          // partition of records without a key
	retry      backoff
	active     bool // in producer.active
	used       bool // since producer.lookedAt

	compression compressBackoff
}

// topicLocked returns a topic. It asks the broker about a new one.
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
	tick.Wake(p.client.hinted) // the producer now needs to know the leader
	p.asking = append(p.asking, t)
	p.resolveLocked()
	return t, nil
}

// awaitTopicLocked waits for the broker's description of a topic. mu is released while waiting.
func (p *producer) awaitTopicLocked(ctx context.Context, t *topicState) error {
	ctx, cancel := p.client.bounded(ctx)
	defer cancel()

	for t.err == nil && (t.refreshing || len(t.parts) == 0) {
		if ctx.Err() != nil {
			return fmt.Errorf("publish %q: not sent, the broker has not described the topic: %w", t.name, ended(ctx))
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

// unresolved yields the topic's batches that have no outcome.
func (t *topicState) unresolved(yield func(*pubBatch) bool) {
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
	if !t.producer.fitsLocked(t.parts[t.sticky%count].open, 1, size) {
		t.sticky++
	}
	return t.parts[t.sticky%count], nil
}

// choosePartition looks the topic up again if it refuses a partition, because that may have been added since.
func (t *topicState) choosePartition(key []byte, opt *PublishOption) (n uint32, chosen bool, err error) {
	n, chosen, err = opt.choosePartition(t.name, key, uint32(len(t.parts)))
	if s := t.producer.sess; err != nil && s != nil && s.resolves == 0 {
		t.producer.sendResolveLocked(s, []*topicState{t}, false)
	}
	return n, chosen, err
}

// resolveLocked asks the broker about the topics in p.asking, and lets the policy's auto_create rules make the missing
// ones. If the connection is lost first, attach asks again.
func (p *producer) resolveLocked() {
	for s := p.sess; s != nil && len(p.asking) > 0 && s.resolves < resolvesMax; {
		n := min(len(p.asking), protocol.FramePartitionsMax)
		p.sendResolveLocked(s, p.asking[:n:n], true)
		p.asking = p.asking[n:]
	}
}

// refreshTopics asks about every topic in use from time to time, because a topic may get
// more partitions without anything failing.
func (p *producer) refreshTopics(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sess == nil || now.Sub(p.lookedAt) < metadataEvery {
		return
	}
	p.lookedAt = now
	p.forgetIdleLocked()
	for topics := range slices.Chunk(slices.Collect(maps.Values(p.topics)), protocol.FramePartitionsMax) {
		p.sendResolveLocked(p.sess, topics, false)
	}
}

// sendResolveLocked sends one request. Unless the topics are needed now, it creates none and ignores errors.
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
		if err == nil && !p.onResolved(s, topics, needed, answer) { // with an error, mu may be held
			s.fail(fmt.Errorf("%w: %v for %d topics", errUnwelcome, answer.Kind(), len(topics)))
		}
	})
}

// onResolved takes the answer to TOPIC_RESOLVE, and reports whether it fits the request.
func (p *producer) onResolved(s *session, topics []*topicState, needed bool, answer protocol.Message) bool {
	var failures partErrors
	all, _ := answer.(*protocol.Error)
	m, _ := answer.(*protocol.TopicsResolved)
	if all == nil {
		if m == nil || len(m.Topics) != len(topics) || !partErrors(m.Errors).fit(len(topics)) {
			return false
		}
		failures = m.Errors
		s.sawApplied(m.Applied)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for i, t := range topics {
		switch failure := cmp.Or(all, failures.take(i)); {
		case t.err != nil, failure != nil && !needed:
		case failure != nil:
			p.resolveFailedLocked(t, failure)
		case m.Topics[i].Partitions == 0 || m.Topics[i].Partitions > partitionsMax:
			return false
		default:
			p.describeLocked(t, &m.Topics[i])
		}
	}

	s.resolves--
	p.resolveLocked()
	return true
}

// resolveFailedLocked asks again later, or gives the topic up.
func (p *producer) resolveFailedLocked(t *topicState, m *protocol.Error) {
	if !retryable(m) && m.Outcome != protocol.OutcomeUnknown {
		p.failTopicLocked(t, translate("publish", t.name, p.client.identity(), m))
		return
	}
	time.AfterFunc(t.retry.next(), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if t.refreshing && t.err == nil {
			p.asking = append(p.asking, t)
			p.resolveLocked()
		}
	})
}

// describeLocked stores the broker's description of a topic. If the topic was recreated with fewer partitions, the
// batches of the others fail.
func (p *producer) describeLocked(t *topicState, m *protocol.ResolvedTopic) {
	if t.inc != m.Incarnation {
		t.recreated(m.Incarnation)
	}

	t.used = t.used || t.refreshing // a call may still wait for this answer
	t.refreshing = false
	t.retry.reset()
	n := int(m.Partitions)
	for len(t.parts) > n {
		last := t.parts[len(t.parts)-1]
		t.parts = t.parts[:len(t.parts)-1]
		p.failPartitionLocked(last, &RecreatedEvent{Topic: t.name})
	}

	for len(t.parts) < n {
		t.parts = append(t.parts, newBatchQueue(t, uint32(len(t.parts)), p.id, p.floor))
	}

	p.routeLocked(t)
	for _, q := range t.parts {
		p.offerLocked(q)
	}
	t.wakeWaiters()
}

// recreated makes the partitions count from 0 again: their logs are new.
func (t *topicState) recreated(inc uint64) {
	t.inc = inc
	for _, q := range t.parts {
		q.renumber = true
		q.settle()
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
	p.floor = max(p.floor, q.epoch+1)
	if q.timer != nil {
		q.timer.Stop()
	}
	for len(q.batches) > 0 {
		p.abandonLocked(q.batches[0], err)
	}
}
