package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// overshootBytes is how far beyond the window a broker may go: it spends credit in
// whole batches, and one may be larger than what is left.
const overshootBytes = protocol.RecordBytesMax

var errOvershoot = errors.New("the broker has sent far more records than the client asked for; report this bug")

// Subscription is a stream of messages. One goroutine at a time may read from it;
// Close may be called by any.
//
// readLoop puts deliveries and events into queue; the reading goroutine takes them out, splits them into messages and
// gives the credit back.
type Subscription struct {
	client     *Client
	id         uint64
	opts       SubscribeOptions
	start      protocol.StartKind
	startValue int64
	opened     chan struct{} // closed at the first SUBSCRIBED or the end
	wake       chan struct{} // cap 1: queue or err changed

	aborted atomic.Bool // Next returns the error at once, without the queued messages

	mu sync.Mutex
	// Guarded by mu.
	sess     *session
	running  bool // the broker has accepted the subscription at least once
	moved    bool // sess has replaced a working session, because of a new certificate
	retry    backoff
	parts    map[partitionKey]*subPartition
	cursors  map[string][]Assignment // the positions in clusters that the client has left, by cluster ID
	queue    []delivery
	held     credit // received and not yet consumed
	returned credit // consumed and not yet granted again
	err      error  // why the subscription has ended
	refused  error  // the broker's latest refusal, which explains a timeout of Subscribe

	reader // owned by the reading goroutine
}

// credit is an amount of data that the broker may send ahead of the program.
type credit struct{ bytes, records int }

type partitionKey struct {
	topic string
	num   uint32
}

// subPartition is one partition of a subscription.
type subPartition struct {
	topic       string
	num         uint32
	incarnation uint64
	start, end  int64 // as in Assignment
	stop        int64 // with StopAtEnd, the first offset that is not delivered; otherwise noStop

	// Guarded by Subscription.mu.
	received int64 // the next offset expected from the broker
	queued   int   // the index of its latest delivery in the queue, unless the reader has taken that since
	listed   bool  // the last SUBSCRIBE had a cursor for this partition

	// Owned by the reading goroutine.
	position int64 // next offset to be handed out
	finished bool  // position has reached stop, or the partition has left
}

const noStop = 1<<63 - 1

// Bounds of the positions in one SUBSCRIBE. A subscription that has grown beyond them gets the other partitions from
// their first record on, and skips the records it has already seen.
const (
	cursorsMax   = 10_000
	cursorBytes  = 45       // the size of an encoded cursor, without the topic's name
	cursorsSlack = 64 << 10 // room in the frame for the other fields
)

// delivery is an element of the queue: batches of a partition, an event, or a partition
// that has left.
type delivery struct {
	part    *subPartition
	batches []byte
	next    int64     // position of part after this delivery
	sentMs  int64     // the log time at which the broker sent the delivery
	arrived time.Time // the local time at which it arrived
	credit  credit
	event   Event
	removed *subPartition // a partition that has left the subscription

	// The reader sets these for Table, from the batches that it has begun.
	lastMs    int64 // the append time of the last batch
	compacted bool  // compaction has removed records from one of the batches
}

func newSubscription(c *Client, opts SubscribeOptions) *Subscription {
	s := &Subscription{
		client: c, opts: opts,
		opened: make(chan struct{}), wake: make(chan struct{}, 1),
		parts: make(map[partitionKey]*subPartition), cursors: make(map[string][]Assignment),
	}
	s.start, s.startValue = opts.From.wire()
	return s
}

// describe names the subscription in error texts.
func (s *Subscription) describe() string {
	return describeOp("subscribe", s.resource())
}

func (s *Subscription) resource() string { return strings.Join(s.opts.Topics, ",") }

// Close ends the subscription. Messages that are queued are dropped.
func (s *Subscription) Close() error {
	s.abort(ErrClosed)
	return nil
}

// abort ends the subscription without draining the queue. It sets the reason before it sets aborted.
func (s *Subscription) abort(err error) {
	s.end(err)
	s.aborted.Store(true)
}

// end ends the subscription. Next returns the queued messages, and then err. Only the first error is kept.
func (s *Subscription) end(err error) {
	s.mu.Lock()
	if s.err != nil {
		s.mu.Unlock()
		return
	}

	s.err = err
	sess := s.sess
	closeOnce(s.opened)
	s.mu.Unlock()

	tick.Wake(s.wake)
	s.client.unregister(s.id)
	if sess != nil {
		sess.unwatch(s.id)
		sess.send(&protocol.Unsubscribe{Sub: s.id}, func(protocol.Message, error) {})
	}
}

// resume subscribes over a session: the first time as the options say, later at the
// offset after the last record received.
func (s *Subscription) resume(sess *session) {
	s.mu.Lock()
	if s.sess != nil && s.sess.number >= sess.number { // Subscribe and attach may both come here
		s.mu.Unlock()
		return
	}
	if s.sess != nil && s.sess.welcome.Cluster != sess.welcome.Cluster {
		s.changeClusterLocked(s.sess.welcome.Cluster, sess.welcome.Cluster)
	}

	old := s.sess
	s.sess = sess
	s.moved = old != nil && old.retired.Load()
	s.mu.Unlock()

	if old != nil {
		old.unwatch(s.id)
		old.send(&protocol.Unsubscribe{Sub: s.id}, func(protocol.Message, error) {})
	}
	s.subscribe(sess)
}

// subscribe sends SUBSCRIBE under mu, so that no credit is granted between the moment
// it is counted and the moment the broker knows the subscription.
func (s *Subscription) subscribe(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || s.sess != sess {
		return
	}
	sess.watch(s.id, s)
	sess.send(s.requestLocked(), func(m protocol.Message, _ error) { s.onSubscribed(sess, m) })
}

// requestLocked builds the SUBSCRIBE, and notes which partitions it lists. Until the broker has accepted one, it starts
// as the options say. Later ones have a cursor for each partition, as far as they fit.
func (s *Subscription) requestLocked() *protocol.Subscribe {
	// The request grants the whole window anew, except for what is still buffered. That includes the credit that was
	// waiting to be returned.
	s.returned = credit{}
	m := &protocol.Subscribe{
		Sub: s.id, Patterns: s.opts.Topics, Start: s.start, Value: s.startValue,
		CreditBytes:   uint64(max(0, s.opts.WindowBytes-s.held.bytes)),
		CreditRecords: uint64(max(0, s.opts.WindowRecords-s.held.records)),

		// With true, the node answers from its own state, without asking the leader. That is enough for a running
		// subscription, which continues at its cursors.
		After: s.client.after(s.opts.Local || s.running),
	}
	if s.opts.Partition != nil {
		m.HasPartition, m.OnlyPartition = true, *s.opts.Partition
	}

	if !s.running {
		return m
	}

	// Start applies to partitions without a cursor. Those were usually created during the interruption, and none of their
	// records may be missed.
	m.Start = protocol.StartEarliest
	m.Value = 0

	// List as many cursors as fit into the frame. The other partitions are sent from their first record, and the reader
	// skips the records that it has already returned. Every broker accepts frames of 1 MiB.
	room := max(int(s.sess.welcome.Limits.FrameBytes), 1<<20) - cursorsSlack
	for _, p := range s.parts {
		room -= cursorBytes + len(p.topic)
		p.listed = room >= 0 && len(m.Cursors) < cursorsMax
		if !p.listed {
			continue
		}
		m.Cursors = append(m.Cursors,
			protocol.Cursor{Topic: p.topic, Partition: p.num, Incarnation: p.incarnation, Offset: p.received})
	}

	return m
}

// onSubscribed handles the answer to SUBSCRIBE. If the connection is lost, m is nil, and Client.attach subscribes
// again. In that case the caller may hold mu, so this function must not take it.
func (s *Subscription) onSubscribed(sess *session, m protocol.Message) {
	switch m := m.(type) {
	case *protocol.Subscribed:
		s.assign(sess, m.Assignments)
	case *protocol.Error:
		s.onRefused(sess, m)
	}
}

// onRefused subscribes again if the broker's refusal is temporary or due to outdated cursors. Otherwise it ends the
// subscription.
func (s *Subscription) onRefused(sess *session, m *protocol.Error) {
	s.mu.Lock()
	if s.sess != sess {
		s.mu.Unlock()
		return
	}

	wait := s.retry.next()
	refusal := translate("subscribe", s.resource(), sess.welcome.Identity, m)
	if retryable(m) {
		s.refused = refusal
	}
	s.mu.Unlock()

	switch {
	case retryable(m):
		time.AfterFunc(wait, func() { s.subscribe(sess) })
	case m.Code == protocol.CodeRecreated && s.dropAll():
		s.subscribe(sess)
	default:
		s.end(refusal)
	}
}

// onlyAdvances reports whether the delivery just moves its partition past records that the broker has left out.
func (d *delivery) onlyAdvances() bool {
	return d.part != nil && d.event == nil && d.credit == credit{}
}

// pushLocked queues a delivery for the reader. Deliveries that only advance a partition use no credit, so the window
// does not limit them. Consecutive ones are merged to keep the queue bounded.
func (s *Subscription) pushLocked(d delivery) {
	if p := d.part; p != nil {
		if d.onlyAdvances() && p.queued < len(s.queue) {
			if last := &s.queue[p.queued]; last.part == p && last.onlyAdvances() {
				last.next = max(last.next, d.next)
				return
			}
		}
		p.queued = len(s.queue)
	}
	s.queue = append(s.queue, d)
	tick.Wake(s.wake)
}

// onDeliver queues a copy of the batches; the frame's buffer belongs to the session.
func (s *Subscription) onDeliver(sess *session, m *protocol.Deliver) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.err != nil || s.sess != sess {
		return nil
	}

	now := time.Now()
	for i := range m.Parts {
		if err := s.onPartLocked(m, &m.Parts[i], now); err != nil {
			return err
		}
	}
	return nil
}

// onPartLocked queues the batches of one partition, and counts them against the window. An error ends the session.
func (s *Subscription) onPartLocked(frame *protocol.Deliver, m *protocol.DeliverPart, now time.Time) error {
	p := s.parts[partitionKey{m.Topic, m.Partition}]
	if p == nil || p.incarnation != m.Incarnation {
		return fmt.Errorf("deliver: %q partition %d is not part of subscription %d", m.Topic, m.Partition, s.id)
	}

	batches, err := fullBatches(frame.Publishers, m.Batches, s.opts.WindowBytes+overshootBytes-s.held.bytes)
	if err != nil {
		return fmt.Errorf("deliver: %q partition %d: %w", m.Topic, m.Partition, err)
	}

	d := delivery{part: p, next: m.Next, sentMs: frame.TimeMs, arrived: now, batches: batches,
		credit: credit{len(batches), int(m.Records)}}
	p.received = max(p.received, m.Next)
	s.held.bytes += d.credit.bytes
	s.held.records += d.credit.records
	if s.held.bytes > s.opts.WindowBytes+overshootBytes {
		return errOvershoot
	}

	s.pushLocked(d)
	return nil
}

// fullBatches returns a copy of delivered batches, with the short ones restored to their full form. Restoring fails
// beyond bytesMax.
func fullBatches(publishers batch.Publishers, batches []byte, bytesMax int) ([]byte, error) {
	if len(publishers) == 0 {
		return slices.Clone(batches), nil
	}
	return publishers.Restore(make([]byte, 0, len(batches)+len(batches)/2), batches, bytesMax)
}

// onEvent queues an event in order with the deliveries.
func (s *Subscription) onEvent(sess *session, m *protocol.Event) {
	s.mu.Lock()
	ended := s.err != nil || s.sess != sess
	if !ended {
		s.onEventLocked(m)
	}
	s.mu.Unlock()
	if m.Type == protocol.EventSubClosed && !ended {
		s.onRefused(sess, &protocol.Error{Code: m.Code, Text: m.Text, Retry: m.Retry})
	}
}

func (s *Subscription) onEventLocked(m *protocol.Event) {
	switch m.Type {
	case protocol.EventGap:
		if p := s.parts[partitionKey{m.Topic, m.Partition}]; p != nil {
			s.gapLocked(p, int64(m.Value))
		}
	case protocol.EventRecreated:
		s.removePartitionLocked(partitionKey{m.Topic, m.Partition}, m.Value, &RecreatedEvent{Topic: m.Topic})
	case protocol.EventDenied:
		s.removePartitionLocked(partitionKey{m.Topic, m.Partition}, 0, &TopicDeniedEvent{Topic: m.Topic, Text: m.Text})
	case protocol.EventLimited:
		s.pushLocked(delivery{event: &LimitedEvent{Partitions: int(m.Value), Text: m.Text}})
	case protocol.EventAssigned:
		if p := s.parts[partitionKey{m.Topic, m.Partition}]; p != nil && p.incarnation == m.Value {
			return // already known from before a reconnect; starting at 0 would repeat messages
		}
		s.addPartitionLocked(m.Topic, m.Partition, m.Value, 0)
		s.pushLocked(delivery{event: &AssignedEvent{Topic: m.Topic, Partition: m.Partition}})
	}
}
