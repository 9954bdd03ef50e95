package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Defaults of ConsumeOptions.
const (
	DefaultConsumeWindow = 4_096
	DefaultConsumeGrace  = 5 * time.Second
)

// ConsumeOptions say how to consume a group.
type ConsumeOptions struct {
	// Concurrency is how many handlers Consume runs at once, at most Window; 0 = 1. In a group with OrderKey, they never
	// work on one key at the same time. OpenConsumer does not use it: there, each waiting call gets records.
	Concurrency int
	// Window is the most records that the consumer holds, whether or not the program has received them. It seldom needs
	// to be set: the broker sends ahead only what the program will start within moments, and takes back what it does
	// not. At most 10,000; 0 = DefaultConsumeWindow.
	Window int
	// OnError gets each error of the handler of Consume, after the record was nacked. If it returns nil, Consume
	// continues; otherwise Consume returns that error. Default: Consume logs a warning and continues. Without
	// Options.Logger that goes to slog.Default. Calls do not overlap. OpenConsumer does not use it.
	OnError func(*Delivery, error) error
	// Grace is how long the handler of Consume may go on after the context of Consume has ended.
	// 0 = DefaultConsumeGrace; negative = not at all. OpenConsumer does not use it.
	Grace time.Duration
}

// ErrStaleDelivery says that a settlement did not count, because the record had been delivered again, perhaps to
// another member, or the group had been reset.
var ErrStaleDelivery = errors.New("the record was delivered again since; this delivery does not count any more")

// ErrLeaseLost is the cause with which the context of a handler ends if another member may get its record.
var ErrLeaseLost = errors.New("the lease of the record is lost; another member may work on it")

// Consumer is a member of a consumer group. If it is back within 5 s after a lost connection, it keeps its records.
// Any goroutine may call its methods.
type Consumer struct {
	client *Client
	id     uint64
	group  string
	member [16]byte
	window int
	slots  int           // the most records that the program works on at once
	opened chan struct{} // closed when the first CONSUME is accepted or the consumer ends
	wake   chan struct{} // closed and replaced when queue or err changed; guarded by mu

	failures failureSet // of settlements; guarded by Client.failuresMu

	mu sync.Mutex
	// Guarded by mu.
	sess       *session // where it is a member, or asks to be one; nil = nowhere
	epoch      uint64   // of the last CONSUME
	cluster    string   // id of the cluster that delivered the held records
	accepted   bool     // the broker accepted CONSUME on sess
	retry      backoff
	held       offsetmap.Rows[*Delivery] // delivered, and not known to be settled
	queue      []*Delivery               // the held records that the program has not got
	working    int                       // held records that it has got and not settled
	wanted     int                       // records that its calls wait for
	demand     int                       // what the broker was last told
	ackWait    time.Duration             // the duration of a lease
	alive      keepAlive
	resets     uint64     // resets of the group when it delivered the held records
	resetCount int        // how often the held records were dropped because of a reset
	waiting    []settling // not sent
	inFlight   int        // SETTLE frames without an answer
	toReport   int        // those of them with a settlement that needsReport
	unanswered error      // not nil if the consumer has ended without the answer to such a settlement
	err        error
	refused    error
}

// OpenConsumer joins a group. It returns when the broker has accepted the member; any broker can accept members.
// The membership lasts until Close. Errors: *DeniedError, ErrNotFound, *RejectedError, or as Dial.
func (c *Client) OpenConsumer(ctx context.Context, group string, o ConsumeOptions) (*Consumer, error) {
	return c.openConsumer(ctx, group, cmp.Or(o.Window, DefaultConsumeWindow), consumeWindowMax)
}

func (c *Client) openConsumer(ctx context.Context, group string, window, slots int) (*Consumer, error) {
	if err := checkContext(ctx, "consume", group); err != nil {
		return nil, err
	}

	k := &Consumer{client: c, group: group, window: window, slots: slots, opened: make(chan struct{}),
		wake: make(chan struct{}), failures: failureSet{parent: &c.failedSettlements}}
	rand.Read(k.member[:])
	if _, err := c.register(k, &k.id); err != nil {
		return nil, fmt.Errorf("%s: %w", k.where(), err)
	}

	k.attach()
	ctx, cancel := c.bounded(ctx)
	defer cancel()

	select {
	case <-k.opened:
	case <-ctx.Done():
		k.mu.Lock()
		err := errors.Join(k.refused, fmt.Errorf("%s: %w", k.where(), ended(ctx)))
		k.mu.Unlock()
		k.end(err)
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	if k.err != nil {
		return nil, k.err
	}
	return k, nil
}

func (c *Consumer) where() string { return where("consume", c.group) }

// attach makes the consumer a member over the client's connection. That ends its membership over an earlier one.
func (c *Consumer) attach() {
	s := c.client.ownSession()
	c.mu.Lock()
	old := c.sess
	if c.err != nil || s == nil || old != nil && old.number >= s.number {
		c.mu.Unlock()
		return
	}
	if c.cluster != "" && c.cluster != s.welcome.Cluster { // the held offsets name other records there
		defer c.reportForgotten(c.forgetLocked())
	}

	c.sess = s
	c.accepted = false
	c.cluster = s.welcome.Cluster
	c.epoch++
	c.dropQueueLocked(0)
	c.waiting = withoutReleases(c.waiting)
	m := &protocol.Consume{Sub: c.id, Group: c.group, Member: c.member, Window: uint32(c.window), Held: c.heldLocked(),
		Resets: c.resets, After: c.client.after(true), Epoch: c.epoch, Buffers: true}
	s.watch(c.id, c)
	c.mu.Unlock()

	if old != nil {
		old.unwatch(c.id)
	}
	s.send(m, func(m protocol.Message, err error) { c.onConsume(s, m, err) })
}

// onConsume takes the answer to CONSUME.
func (c *Consumer) onConsume(s *session, m protocol.Message, err error) {
	if e, ok := m.(*protocol.Error); ok {
		c.onRefused(s, e)
		return
	}

	c.mu.Lock()
	if err == nil && c.sess == s { // else it is attached again
		c.accepted = true
		c.retry.reset()
		c.confirmedLocked()
		c.extendAllLocked() // the answer says which are lost
		closeOnce(c.opened)
	}
	c.mu.Unlock()
	c.send()
}

// onRefused tries again later, at the leader of that time, or ends the consumer.
func (c *Consumer) onRefused(s *session, e *protocol.Error) {
	err := translate("consume", c.group, s.welcome.Identity, e)
	c.mu.Lock()
	if c.sess != s {
		c.mu.Unlock()
		return
	}

	c.detachLocked()
	c.refused = err
	wait := c.retry.next()
	if c.held.Len() > 0 {
		wait = min(wait, rejoinPauseMax)
	}
	c.mu.Unlock()

	s.unwatch(c.id)
	switch {
	case e.Code == protocol.CodeConflict:
		c.forget()
	case !retryable(e) && e.Code != protocol.CodeNotLeader:
		c.end(err)
		return
	}
	time.AfterFunc(wait, c.attach)
}

// forget drops the records that were delivered before the group was reset. Settling them has no effect.
func (c *Consumer) forget() {
	c.mu.Lock()
	old := c.forgetLocked()
	c.mu.Unlock()
	c.reportForgotten(old)
}

// forgetLocked returns the settlements that were not sent. Report them once mu is released.
func (c *Consumer) forgetLocked() []settling {
	old := c.waiting
	c.resetCount++
	c.loseAllLocked()
	c.waiting = nil
	c.queue = nil
	c.held = offsetmap.Rows[*Delivery]{}
	c.working = 0
	c.wakeLocked()
	return old
}

func (c *Consumer) reportForgotten(old []settling) {
	for i := range old {
		c.reportStale(&old[i])
	}
}

func (c *Consumer) reportStale(w *settling) {
	w.complete(fmt.Errorf("settle record %d of %q: %w", w.item.Offset, c.group, ErrStaleDelivery))
}

// lost handles the end of a session.
func (c *Consumer) lost(s *session) {
	c.mu.Lock()
	if c.sess == s {
		c.detachLocked()
	}
	c.mu.Unlock()
	c.attach()
}

// detachLocked notes that the consumer is no member for now. It starts no more records, since it may lose them.
func (c *Consumer) detachLocked() {
	c.sess, c.accepted = nil, false
	c.dropQueueLocked(0)
	c.expectLocked(protocol.RejoinTime)
}

// rejoinPauseMax limits the pauses between attempts to come back while a member can still keep its records.
const rejoinPauseMax = 250 * time.Millisecond

func (c *Client) holdsRecords() bool {
	return slices.ContainsFunc(streamsOf[*Consumer](c), (*Consumer).holdsRecords)
}

func (c *Consumer) holdsRecords() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held.Len() > 0
}

func (c *Consumer) wakeLocked() {
	close(c.wake)
	c.wake = make(chan struct{})
}

// Close ends the membership. Records that are held but not settled are delivered to other members. Records that Next or
// Fetch never returned do not count as delivered. Close waits for settlements in flight, at most
// Options.RequestTimeout. It returns an error if one has failed and Flush has not said so.
func (c *Consumer) Close() error {
	ctx, cancel := c.client.bounded(context.Background())
	defer cancel()

	report := c.client.beginReport(&c.failures)
	err := c.closeWithin(ctx)
	return errors.Join(err, report())
}

// closeWithin ends the membership, and waits for answers until ctx ends. The caller reports failed settlements.
func (c *Consumer) closeWithin(ctx context.Context) error {
	err := c.awaitAnswers(ctx)
	if s, bye := c.finish(ErrClosed); s != nil {
		_, _ = s.ask(ctx, bye)
	}
	c.loseAll() // only now, because ctx may be that of a handler
	return err
}

// Flush waits until every settlement has its answer. If it returns nil, the acknowledgements are durable on a majority,
// except those that came after their lease had ended: only AckSync reports these.
//
// It returns an error if the broker has refused an Ack or a Nack since the last Flush. If the consumer has ended and
// one stayed unanswered, every call returns an *UnknownOutcomeError.
func (c *Consumer) Flush(ctx context.Context) error {
	report := c.client.beginReport(&c.failures)
	if err := c.awaitAnswers(ctx); err != nil {
		return err
	}
	if err := report(); err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unanswered
}

// awaitAnswers waits until every settlement has its answer, or the consumer has ended.
func (c *Consumer) awaitAnswers(ctx context.Context) error {
	for {
		c.mu.Lock()
		idle := c.err != nil || len(c.waiting) == 0 && c.inFlight == 0
		wake := c.wake
		c.mu.Unlock()

		if idle {
			return nil
		}

		select {
		case <-wake:
		case <-ctx.Done():
			return fmt.Errorf("%s: settlements without an answer: %w", c.where(), ended(ctx))
		}
	}
}

// end ends the consumer; the first reason counts.
func (c *Consumer) end(err error) {
	if s, bye := c.finish(err); s != nil {
		s.send(bye, func(protocol.Message, error) {})
	}
	c.loseAll()
}

// finish is end, but the caller tells the broker.
func (c *Consumer) finish(err error) (*session, *protocol.Unsubscribe) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return nil, nil
	}

	c.err = err
	s, waiting := c.sess, c.waiting
	if c.toReport > 0 || slices.ContainsFunc(waiting, settling.needsReport) {
		c.leaveUnansweredLocked()
		c.addFailure(c.unanswered)
	}

	c.dropQueueLocked(0)
	for d := range c.alive.records {
		if d.handled && err == ErrClosed {
			c.dropLocked(d)
		}
	}

	bye := &protocol.Unsubscribe{Sub: c.id, HasHeld: true, Held: c.heldLocked()}
	c.waiting = nil
	closeOnce(c.opened)
	c.wakeLocked()
	c.mu.Unlock()

	c.client.unregister(c.id)
	for i := range waiting {
		waiting[i].complete(err)
	}

	if s != nil {
		s.unwatch(c.id)
	}
	return s, bye
}

// heldLocked lists the records that the consumer holds.
func (c *Consumer) heldLocked() (list []protocol.HeldRecord) {
	for p, d := range c.held.All() {
		list = append(list, protocol.HeldRecord{ID: p.ID, Offset: p.Offset, Attempt: (*d).Attempt})
	}
	return list[:min(len(list), consumeWindowMax)] // there are more only if the program lets leases expire
}

// dropLocked forgets a record, unless it was delivered again.
func (c *Consumer) dropLocked(d *Delivery) {
	if h := c.held.Get(d.id, d.Offset); h != nil && *h == d {
		c.held.Delete(d.id, d.Offset)
	}
	c.doneLocked(d)
}

// doneLocked notes that the program no longer has a record to work on.
func (c *Consumer) doneLocked(d *Delivery) {
	if d.state == started && d.resetCount == c.resetCount {
		c.working--
	}
	d.state = finished
}

// dropQueueLocked forgets the records that the program has not got, except the first keep. The next list of held
// records returns them.
func (c *Consumer) dropQueueLocked(keep int) {
	keep = min(keep, len(c.queue))
	for _, d := range c.queue[keep:] {
		c.dropLocked(d)
	}
	c.queue = slices.Clone(c.queue[:keep])
}

// onRecall returns the records that the program has not got, so that other members can take them.
func (c *Consumer) onRecall(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || c.sess != s {
		return
	}
	c.dropQueueLocked(c.wanted) // on a slow link, the recall comes right behind the records that calls wait for
	c.waiting = withoutReleases(c.waiting)
	c.demand = c.working + c.wanted
	s.sendOneWay(&protocol.Demand{Sub: c.id, Records: uint32(c.demand), HasHeld: true, Held: c.heldLocked()})
}

// wantLocked notes that a call waits for n more records, and tells the broker if that is more than it knows. A program
// that collects records asks for twice as many each time.
func (c *Consumer) wantLocked(n int) {
	c.wanted += n
	if c.working+c.wanted > c.demand && c.demand < c.window && c.sess != nil {
		c.demand = min(2*c.working+c.wanted, c.slots)
		c.sess.sendOneWay(&protocol.Demand{Sub: c.id, Records: uint32(c.demand)})
	}
}

// onLeased queues the records of a delivery.
func (c *Consumer) onLeased(s *session, m *protocol.Leased) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.err != nil || c.sess != s {
		return nil
	}

	c.resets = m.Resets
	c.setAckWaitLocked(time.Duration(m.AckWaitMs) * time.Millisecond)
	defer c.wakeLocked()

	for i := range m.Runs {
		if err := c.addRunLocked(&m.Runs[i]); err != nil {
			return err
		}
	}
	return nil
}

func (c *Consumer) addRunLocked(m *protocol.Run) error {
	if c.held.Len()+int(m.Count) > c.window+consumeWindowMax || int(m.Count) > len(m.Records) {
		return fmt.Errorf("leased: %d records: %w", m.Count, errOvershoot)
	}

	var origin *Origin
	for _, o := range m.Origin {
		origin = &Origin{o.Topic, o.Partition, o.Offset, when(o.TimeMs), o.Publisher, o.SPKI, o.Reason, o.Count}
	}

	records := batch.Records(m.Records)
	deliveries := make([]Delivery, m.Count)
	for i := range int64(m.Count) {
		d := &deliveries[i]
		*d = Delivery{consumer: c, id: m.ID, resetCount: c.resetCount, Attempt: m.Attempt,
			Message: Message{Topic: m.Topic, Partition: m.Partition, Incarnation: m.Incarnation, Offset: m.Offset + i,
				Time: when(m.TimeMs), Publisher: m.Publisher, PublisherSPKI: m.SPKI,
				PolicyVersion: m.PolicyVer,
				Origin:        origin}}

		var r batch.Record
		if !records.Next(&r) {
			return fmt.Errorf("leased: %d of %d records: %w", i, m.Count, errors.Join(ErrCorrupt, records.Err()))
		}
		d.Record = Record(r)
	}

	for i := range deliveries {
		d := &deliveries[i]
		if old := c.held.Get(d.id, d.Offset); old != nil { // the program gets only the newest delivery
			if (*old).state == buffered {
				c.queue = slices.DeleteFunc(c.queue, func(o *Delivery) bool { return o == *old })
			}
			c.loseLocked(*old)
		}
		c.held.Set(d.id, d.Offset, d)
		c.queue = append(c.queue, d)
	}

	return nil
}

const consumeWindowMax = 10_000

// Next returns the next record, waiting for one until ctx ends. Errors: ErrClosed after Close; *DeniedError or
// ErrNotFound when the membership has ended.
func (c *Consumer) Next(ctx context.Context) (*Delivery, error) {
	var one [1]*Delivery
	_, err := c.next(ctx, one[:0], 1, nil)
	return one[0], err
}

// Fetch returns up to n records, as soon as there are some. After wait it returns none.
func (c *Consumer) Fetch(ctx context.Context, n int, wait time.Duration) ([]*Delivery, error) {
	return c.next(ctx, nil, min(max(n, 1), c.window), time.After(wait))
}

// next appends up to n records to an empty list. It returns neither a record nor an error when timeout fires.
func (c *Consumer) next(ctx context.Context, list []*Delivery, n int, timeout <-chan time.Time) ([]*Delivery, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.wantLocked(n)
	defer func() { c.wanted -= n }()

	for late := false; len(c.queue) == 0 && c.err == nil && ctx.Err() == nil; {
		if late {
			return nil, nil
		}

		wake := c.wake
		c.mu.Unlock()

		select {
		case <-wake:
		case <-ctx.Done():
		case <-timeout:
			late = true
		}
		c.mu.Lock()
	}

	if ctx.Err() != nil {
		return nil, fmt.Errorf("%s: next record: %w", c.where(), ended(ctx))
	}

	for ; len(list) < n && len(c.queue) > 0; c.queue = c.queue[1:] {
		list = append(list, c.queue[0])
		c.queue[0].state = started
		c.queue[0] = nil
		c.working++
	}
	return list, c.err
}

// Deliveries iterates over the records until ctx ends or the consumer does. Any other end than Close is yielded as an
// error. The end of ctx does not close the consumer.
func (c *Consumer) Deliveries(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		for {
			d, err := c.Next(ctx)
			if err == ErrClosed {
				return
			}
			if !yield(d, err) || err != nil {
				return
			}
		}
	}
}

// ownSession is the client's own session, which subscriptions and requests use; nil = there is none.
func (c *Client) ownSession() *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sess == nil || c.sess.ended() {
		return nil
	}
	return c.sess
}
