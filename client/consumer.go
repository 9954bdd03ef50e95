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
	// Concurrency is how many handlers Consume runs at once, from 1 (the default) to Window. In a group with OrderKey,
	// they never work on one key at the same time. OpenConsumer ignores it: there, every call of Next or Fetch that waits
	// gets records.
	Concurrency int

	// Window is the most records that the consumer holds, whether or not the program has received them. It seldom needs to
	// be set: the broker sends ahead only as many records as the program will start within moments, and recalls those that
	// wait too long. The default is DefaultConsumeWindow, and the maximum is 10,000.
	Window int

	// OnError gets each error of the handler of Consume, after the record was nacked. If it returns nil, Consume
	// continues; otherwise Consume returns that error. With or without it, Consume logs a warning to Options.Logger.
	// Calls do not overlap. OpenConsumer does not use it.
	OnError func(*Delivery, error) error

	// Grace is how long the handler of Consume may go on after the context of Consume has ended. The default is
	// DefaultConsumeGrace, and a negative value allows no time. OpenConsumer does not use it.
	Grace time.Duration

	// Timeout limits each run of the handler of Consume; 0 means no limit. The handler's context then ends with the cause
	// ErrHandlerTimeout, and the delivery fails. If the handler has not returned a second later, the record may run
	// elsewhere. Such a handler is left behind: the next record starts beside it, even with a Concurrency of 1. If more
	// than 100 are still running, and more than Concurrency, Consume returns an error that matches ErrHandlerTimeout.
	// OpenConsumer does not use it.
	Timeout time.Duration
}

// ErrStaleDelivery says that a settlement did not count, because the record had been delivered again, perhaps to
// another member, or the group had been reset.
var ErrStaleDelivery = errors.New(
	"the broker ignored this ack or nack, because the record was delivered again or the group was reset")

// ErrLeaseLost is the cause with which the context of a handler ends if another member may get its record.
var ErrLeaseLost = errors.New("the lease of the record is lost; another member may work on it")

// Consumer is a member of a consumer group. After a lost connection it rejoins by itself, and keeps the records that
// the program has received if that takes less than 5 s. It is safe for concurrent use.
type Consumer struct {
	client      *Client
	id          uint64
	group       string
	member      [16]byte // a random ID, by which the broker recognises the member after a reconnect
	window      int
	concurrency int           // the most records that the program works on at once
	opened      chan struct{} // closed when the first CONSUME is accepted or the consumer ends
	wake        chan struct{} // closed and replaced when queue or err changed; guarded by mu

	failures settlementFailures

	mu sync.Mutex
	// All fields below are guarded by mu.

	// The membership.
	sess     *session // the session over which CONSUME was sent; nil while there is none
	epoch    uint64   // rises with each CONSUME, so that an old connection cannot replace a new one
	cluster  string   // the ID of the cluster that delivered the held records
	accepted bool     // the broker has accepted CONSUME on sess, so settlements can be sent
	retry    backoff
	err      error // why the consumer has ended; nil while it runs
	refused  error // the broker's latest refusal, which explains a timeout of OpenConsumer

	// The records.
	held       offsetmap.Map[*Delivery] // all records that were delivered and are not known to be settled
	queue      []*Delivery              // the held records that the program has not received yet
	working    int                      // how many held records the program has received and not settled
	wanted     int                      // how many records the calls of Next and Fetch are waiting for
	demand     int                      // the number of records in the latest DEMAND
	ackWait    time.Duration            // the duration of a lease
	alive      keepAlive
	resets     uint64 // the broker's count of group resets, when it delivered the held records
	generation int    // rises when the held records are dropped; deliveries of an older generation are stale

	// The settlements.
	unsent     []settlement
	inFlight   int   // how many SETTLE frames have no answer yet
	toReport   int   // how many of these frames have a settlement whose failure must be reported
	unanswered error // set if the consumer has ended without the answer to such a settlement
}

// OpenConsumer joins a group. It returns when the broker has accepted the member; any broker can accept members.
// The membership lasts until Close. Errors: *DeniedError, ErrNotFound, *RejectedError, or as Dial.
func (c *Client) OpenConsumer(ctx context.Context, group string, o ConsumeOptions) (*Consumer, error) {
	return c.openConsumer(ctx, group, cmp.Or(o.Window, DefaultConsumeWindow), consumeWindowMax)
}

// openConsumer joins a group and waits for the broker's answer. The consumer holds at most window records, and the
// program works on at most concurrency of them at once.
func (c *Client) openConsumer(ctx context.Context, group string, window, concurrency int) (*Consumer, error) {
	if err := checkContext(ctx, "consume", group); err != nil {
		return nil, err
	}

	consumer := &Consumer{client: c, group: group, window: window, concurrency: concurrency, opened: make(chan struct{}),
		wake: make(chan struct{}), failures: settlementFailures{all: &c.failedSettlements}}
	rand.Read(consumer.member[:])
	if _, err := c.register(consumer, &consumer.id); err != nil {
		return nil, fmt.Errorf("%s: %w", consumer.describe(), err)
	}

	// Without a connection this does nothing. The consumer is registered, so the next session attaches it.
	consumer.attach()
	ctx, cancel := c.bounded(ctx)
	defer cancel()

	select {
	case <-consumer.opened:
	case <-ctx.Done():
		// Temporary refusals are retried. The latest one tells the caller why the time ran out.
		consumer.mu.Lock()
		err := errors.Join(consumer.refused, fmt.Errorf("%s: %w", consumer.describe(), contextError(ctx)))
		consumer.mu.Unlock()
		consumer.end(err)
	}

	consumer.mu.Lock()
	defer consumer.mu.Unlock()

	if consumer.err != nil {
		return nil, consumer.err
	}
	return consumer, nil
}

func (c *Consumer) describe() string { return describeOp("consume", c.group) }

// attach sends CONSUME over the client's main session, which replaces a membership over an earlier session. Reconnects
// and retry timers both call it, so it does nothing if the consumer already uses that session or a newer one.
func (c *Consumer) attach() {
	s := c.client.mainSession()
	c.mu.Lock()
	old := c.sess
	if c.err != nil || s == nil || old != nil && old.number >= s.number {
		c.mu.Unlock()
		return
	}

	// In another cluster, the held offsets name other records. The settlements are failed after mu is released.
	if c.cluster != "" && c.cluster != s.welcome.Cluster {
		unsent := c.forgetLocked()
		defer c.reportForgotten(unsent)
	}

	c.sess = s
	c.accepted = false
	c.cluster = s.welcome.Cluster
	c.epoch++

	// CONSUME lists the records that the member keeps, and the broker takes back all others. So this returns the buffered
	// records.
	c.dropQueueLocked(0)
	m := &protocol.Consume{Sub: c.id, Group: c.group, Member: c.member, Window: uint32(c.window), Held: c.claimsLocked(),
		Resets: c.resets, After: c.client.after(true), Epoch: c.epoch, Buffers: true}
	s.watch(c.id, c)
	c.mu.Unlock()

	if old != nil {
		old.unwatch(c.id)
	}
	s.send(m, func(m protocol.Message, err error) { c.onConsume(s, m, err) })
}

// onConsume handles the answer to CONSUME.
func (c *Consumer) onConsume(s *session, m protocol.Message, err error) {
	if e, ok := m.(*protocol.Error); ok {
		c.onRefused(s, e)
		return
	}

	c.mu.Lock()
	if err == nil && c.sess == s { // otherwise the session was lost or replaced, and attach runs again
		c.accepted = true
		c.retry.reset()
		c.confirmedLocked()
		c.extendAllLocked() // the answer says which leases were lost in the meantime
		closeOnce(c.opened)
	}
	c.mu.Unlock()
	c.send()
}

// onRefused handles a broker's refusal or end of the membership. If the reason is temporary, the consumer rejoins after
// a pause; otherwise it ends.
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
		wait = min(wait, rejoinPauseMax) // be back before the broker gives the held records to others
	}
	c.mu.Unlock()

	s.unwatch(c.id)
	switch {
	case e.Code == protocol.CodeConflict:
		c.forget() // the held records are no longer valid, as after a reset of the group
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

// forgetLocked drops all held records and cancels the work on them. It returns the unsent settlements: pass them to
// reportForgotten once mu is released.
func (c *Consumer) forgetLocked() []settlement {
	old := c.unsent
	c.generation++
	c.loseAllLocked()
	c.unsent = nil
	c.queue = nil
	c.held = offsetmap.Map[*Delivery]{}
	c.working = 0
	c.wakeLocked()
	return old
}

func (c *Consumer) reportForgotten(old []settlement) {
	for i := range old {
		c.reportStale(&old[i])
	}
}

func (c *Consumer) reportStale(pending *settlement) {
	pending.complete(fmt.Errorf("settle record %d of %q: %w", pending.item.Offset, c.group, ErrStaleDelivery))
}

// onSessionLost detaches the consumer from a session that has ended, and rejoins if there is a new one already.
func (c *Consumer) onSessionLost(s *session) {
	c.mu.Lock()
	if c.sess == s {
		c.detachLocked()
	}
	c.mu.Unlock()
	c.attach()
}

// detachLocked notes that the consumer is not a member for now. It drops the buffered records, because their leases may
// be lost. Work on the started ones is cancelled unless the consumer rejoins in time.
func (c *Consumer) detachLocked() {
	c.sess, c.accepted = nil, false
	c.dropQueueLocked(0)
	c.expectAnswerLocked(protocol.RejoinTime)
}

// rejoinPauseMax limits the pauses between attempts to rejoin while a member can still keep its records.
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
// Fetch never returned do not count as delivered. Close waits for settlements in flight, for at most
// Options.RequestTimeout. It returns an error if a settlement has failed and Flush has not reported that.
func (c *Consumer) Close() error {
	ctx, cancel := c.client.bounded(context.Background())
	defer cancel()

	mark := c.failures.mark()
	err := c.closeWithin(ctx)
	return errors.Join(err, c.failures.report(mark))
}

// closeWithin ends the membership, and waits for answers until ctx ends. The caller reports failed settlements.
func (c *Consumer) closeWithin(ctx context.Context) error {
	err := c.awaitAnswers(ctx)
	if s, unsubscribe := c.finish(ErrClosed); s != nil {
		_, _ = s.ask(ctx, unsubscribe) // if this fails, the records return when their leases end
	}

	// This cancels the handlers' contexts. It comes last, because ctx may be one of them.
	c.loseAll()
	return err
}

// Flush waits until every settlement has a response. If it returns nil, the acknowledgements are durable on a majority,
// except those that came after their lease had ended: only AckSync reports these.
//
// It returns an error if the broker has refused an Ack or a Nack since the last Flush. If the consumer has ended and
// one received no response, every call returns an *UnknownOutcomeError.
func (c *Consumer) Flush(ctx context.Context) error {
	mark := c.failures.mark()
	if err := c.awaitAnswers(ctx); err != nil {
		return err
	}
	if err := c.failures.report(mark); err != nil {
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
		idle := c.err != nil || len(c.unsent) == 0 && c.inFlight == 0
		wake := c.wake
		c.mu.Unlock()

		if idle {
			return nil
		}

		select {
		case <-wake:
		case <-ctx.Done():
			return fmt.Errorf("%s: the broker has not confirmed some acks or nacks: %w", c.describe(), contextError(ctx))
		}
	}
}

// end ends the consumer with an error, without waiting for the broker. Only the first error is kept.
func (c *Consumer) end(err error) {
	if s, unsubscribe := c.finish(err); s != nil {
		s.send(unsubscribe, func(protocol.Message, error) {})
	}
	c.loseAll()
}

// finish marks the consumer as ended, and fails its unsent settlements. It returns the UNSUBSCRIBE that the caller must
// send, and the session for it. The session is nil if there is none, or if the consumer had ended before.
func (c *Consumer) finish(err error) (*session, *protocol.Unsubscribe) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return nil, nil
	}

	c.err = err
	s, waiting := c.sess, c.unsent

	// The program did not wait for these acks and nacks, so Flush or Close must tell it that they may be lost.
	if c.toReport > 0 || slices.ContainsFunc(waiting, settlement.needsReport) {
		c.leaveUnansweredLocked()
		c.failures.add(c.unanswered)
	}

	// Only the records that UNSUBSCRIBE lists count as delivered. Leave out those that the program never received, and
	// those whose handler is interrupted by this end.
	c.dropQueueLocked(0)
	c.releaseInterruptedLocked()

	unsubscribe := &protocol.Unsubscribe{Sub: c.id, HasHeld: true, Held: c.heldLocked()}
	c.unsent = nil
	closeOnce(c.opened) // openConsumer may still be waiting
	c.wakeLocked()
	c.mu.Unlock()

	c.client.unregister(c.id)
	for i := range waiting {
		waiting[i].complete(err)
	}

	if s != nil {
		s.unwatch(c.id)
	}
	return s, unsubscribe
}

// heldLocked lists the records that the consumer holds.
func (c *Consumer) heldLocked() (list []protocol.HeldRecord) {
	for p, d := range c.held.All() {
		list = append(list, protocol.HeldRecord{ID: p.ID, Offset: p.Offset, Attempt: (*d).number})
	}
	return list[:min(len(list), consumeWindowMax)] // there are more only if the program lets leases expire
}

// dropLocked forgets a delivery. If a newer delivery of the same record is held, that one stays.
func (c *Consumer) dropLocked(d *Delivery) {
	if h := c.held.Get(d.partitionID, d.Offset); h != nil && *h == d {
		c.held.Delete(d.partitionID, d.Offset)
	}
	c.doneLocked(d)
}

// doneLocked notes that the program no longer works on d. Deliveries of an older generation were already taken out of
// the count.
func (c *Consumer) doneLocked(d *Delivery) {
	if d.state == started && d.generation == c.generation {
		c.working--
	}
	d.state = finished
}

// dropQueueLocked forgets the buffered records, except the first keep. The broker takes them back when they are missing
// from the next list of held records.
func (c *Consumer) dropQueueLocked(keep int) {
	keep = min(keep, len(c.queue))
	for _, d := range c.queue[keep:] {
		c.dropLocked(d)
	}
	c.queue = slices.Clone(c.queue[:keep])
}

// onRecall gives the buffered records back to the broker, so that other members can take them.
func (c *Consumer) onRecall(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || c.sess != s {
		return
	}

	// Keep the records that calls are waiting for: on a slow link, the recall arrives right behind them.
	c.dropQueueLocked(c.wanted)
	c.demand = c.working + c.wanted
	s.sendOneWay(&protocol.Demand{Sub: c.id, Records: uint32(c.demand), HasHeld: true, Held: c.claimsLocked()})
}

// wantLocked notes that a call waits for n more records, and raises the demand at the broker if that is too low.
// Records in work count twice, so the demand of a program that collects many records before it settles them doubles
// each time, and needs few round trips.
func (c *Consumer) wantLocked(n int) {
	c.wanted += n
	if c.working+c.wanted > c.demand && c.demand < c.window && c.sess != nil {
		c.demand = min(2*c.working+c.wanted, c.concurrency)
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

// addRunLocked decodes consecutive records of one batch, and buffers them for the program. An error ends the session.
func (c *Consumer) addRunLocked(run *protocol.Run) error {
	plain, err := batch.Unpack(run.Records)
	if err != nil {
		return fmt.Errorf("leased: %w", errors.Join(ErrCorrupt, err))
	}

	// Check the count before allocating for it; a record has at least one byte. The window gets some slack, because
	// records whose lease has expired are still held here.
	if c.held.Len()+int(run.Count) > c.window+consumeWindowMax || int(run.Count) > len(plain) {
		return fmt.Errorf("leased: %d records: %w", run.Count, errOvershoot)
	}

	// Origin says from where the broker has moved the records, as it does with dead letters. The protocol allows a list,
	// but today's brokers send at most one entry.
	var origin *Origin
	for _, o := range run.Origin {
		origin = &Origin{o.Topic, o.Partition, o.Offset, timeOf(o.TimeMs), o.Publisher, o.SPKI, o.Reason, o.Count}
	}

	// Decode all records first, so that a corrupt run adds none.
	records := batch.Records(plain)
	deliveries := make([]Delivery, run.Count)
	for i := range int64(run.Count) {
		d := &deliveries[i]
		*d = Delivery{consumer: c, partitionID: run.ID, generation: c.generation, number: run.Attempt,
			Attempt: run.Attempt - run.Postponed, Postponed: run.Postponed,
			Message: Message{Topic: run.Topic, Partition: run.Partition, Incarnation: run.Incarnation, Offset: run.Offset + i,
				Time: timeOf(run.TimeMs), Publisher: run.Publisher, PublisherSPKI: run.SPKI,
				PolicyVersion: run.PolicyVer,
				Origin:        origin}}

		var r batch.Record
		if !records.Next(&r) {
			return fmt.Errorf("leased: %d of %d records: %w", i, run.Count, errors.Join(ErrCorrupt, records.Err()))
		}
		d.Record = Record(r)
	}

	for i := range deliveries {
		d := &deliveries[i]

		// A record that is still held was delivered again, so the old lease is over. Only the new delivery counts.
		if old := c.held.Get(d.partitionID, d.Offset); old != nil {
			if (*old).state == buffered {
				c.queue = slices.DeleteFunc(c.queue, func(o *Delivery) bool { return o == *old })
			}

			// This removes the old delivery from held, and ends the context of its handler with ErrLeaseLost.
			c.loseLocked(*old)
		}
		c.held.Set(d.partitionID, d.Offset, d)
		c.queue = append(c.queue, d)
	}

	return nil
}

// consumeWindowMax is the largest window, and the most records that a list of held records can have.
const consumeWindowMax = 10_000

// Next returns the next record, waiting for one until ctx ends. Errors: ErrClosed after Close; *DeniedError or
// ErrNotFound when the membership has ended.
func (c *Consumer) Next(ctx context.Context) (*Delivery, error) {
	var one [1]*Delivery
	_, err := c.next(ctx, one[:0], 1, nil)
	return one[0], err
}

// Fetch returns up to n records as soon as there is at least one; n is limited to ConsumeOptions.Window. If none
// arrives within wait, it returns no records and no error. Errors are those of Next.
func (c *Consumer) Fetch(ctx context.Context, n int, wait time.Duration) ([]*Delivery, error) {
	return c.next(ctx, nil, min(max(n, 1), c.window), time.After(wait))
}

// next appends up to n records to an empty list, as soon as there is one. If there is still none when timeout fires, it
// returns no error. A nil timeout never fires.
func (c *Consumer) next(ctx context.Context, list []*Delivery, n int, timeout <-chan time.Time) ([]*Delivery, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The broker sends records according to the demand, so announce this call for as long as it runs.
	c.wantLocked(n)
	defer func() { c.wanted -= n }()

	// After the timeout, look at the queue once more: records may have arrived at the same moment.
	late := false
	for len(c.queue) == 0 && c.err == nil && ctx.Err() == nil {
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

	// A call whose context has ended takes no record, even if some are buffered.
	if ctx.Err() != nil {
		return nil, fmt.Errorf("%s: next record: %w", c.describe(), contextError(ctx))
	}

	for len(list) < n && len(c.queue) > 0 {
		d := c.queue[0]
		c.queue[0] = nil // the array must not keep the record alive
		c.queue = c.queue[1:]

		d.state = started
		c.working++
		list = append(list, d)
	}
	return list, c.err // with an error the list is empty, because finish has dropped the queue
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

// mainSession returns the session that streams and requests use, or nil while there is none.
func (c *Client) mainSession() *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sess == nil || c.sess.ended() {
		return nil
	}
	return c.sess
}
