package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/rows"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Defaults of ConsumeOptions.
const (
	DefaultConsumeWindow = 256
	DefaultConsumeGrace  = 5 * time.Second
)

// ConsumeOptions say how to consume a group.
type ConsumeOptions struct {
	// Window is the most records that the consumer holds: delivered records that are not settled, whether or not the
	// program has received them. Other members do not get them in the meantime. If one record takes long, 1 distributes
	// the work best. At most 10,000; 0 = DefaultConsumeWindow.
	Window int
	// OnError gets each error of the handler of Consume, after the record was nacked. If it returns nil, Consume
	// continues; otherwise Consume returns that error. Default: Consume logs a warning and continues. Without
	// Options.Logger that goes to slog.Default. OpenConsumer does not use it.
	OnError func(*Delivery, error) error
	// Grace is how long the handler of Consume may go on after the context of Consume has ended.
	// 0 = DefaultConsumeGrace; negative = not at all. OpenConsumer does not use it.
	Grace time.Duration
}

// ErrStaleDelivery says that a settlement did not count, because the record had been delivered again, perhaps to
// another member, or the group had been reset.
var ErrStaleDelivery = errors.New("the record was delivered again since; this delivery does not count any more")

// Consumer is a member of a consumer group. After a lost connection it continues its membership and keeps its records.
// Any goroutine may call its methods.
type Consumer struct {
	client *Client
	id     uint64
	group  string
	member [16]byte
	window int
	opened chan struct{} // closed when the first CONSUME is accepted or the consumer ends
	wake   chan struct{} // closed and replaced when queue or err changed; guarded by mu

	handling atomic.Pointer[Delivery] // what the handler of Consume works on; nil = nothing

	mu sync.Mutex
	// Guarded by mu.
	sess       *session // where it is a member, or asks to be one; nil = nowhere
	cluster    string   // id of the cluster that delivered the held records
	accepted   bool     // the broker accepted CONSUME on sess
	retry      backoff
	queue      []*Delivery
	renewed    time.Time         // when the leases of the queued records were last extended
	ackWait    time.Duration     // the duration of a lease
	held       rows.Rows[uint64] // attempts of the records that are delivered and not settled
	resets     uint64            // resets of the group when it delivered the held records
	resetCount int               // how often the held records were dropped because of a reset
	waiting    []settling        // not sent
	inFlight   int               // SETTLE frames without an answer
	err        error
	refused    error
}

// settling is a settlement that has no answer yet.
type settling struct {
	resetCount int // of the delivery
	item       protocol.Settlement
	done       func(error) // nil if nobody waits
}

// Limits on settlements sent at once.
const (
	settleFrames  = 4
	settleItems   = 500
	settleRecords = protocol.SettledMax
)

// OpenConsumer joins a group. It returns when the broker has accepted the member; any broker can accept members.
// The membership lasts until Close. Errors: *DeniedError, ErrNotFound, *RejectedError, or as Dial.
func (c *Client) OpenConsumer(ctx context.Context, group string, o ConsumeOptions) (*Consumer, error) {
	if err := checkContext(ctx, "consume", group); err != nil {
		return nil, err
	}
	setDefault(&o.Window, DefaultConsumeWindow)
	k := &Consumer{client: c, group: group, window: o.Window, opened: make(chan struct{}), wake: make(chan struct{})}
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

func (k *Consumer) where() string { return where("consume", k.group) }

// attach makes the consumer a member over the client's connection.
func (k *Consumer) attach() {
	s := k.client.ownSession()
	k.mu.Lock()
	old := k.sess
	if k.err != nil || s == nil || old == s {
		k.mu.Unlock()
		return
	}
	if k.cluster != "" && k.cluster != s.welcome.Cluster { // the held offsets name other records there
		defer k.reportForgotten(k.forgetLocked())
	}
	k.sess, k.accepted, k.cluster = s, false, s.welcome.Cluster
	m := &protocol.Consume{Sub: k.id, Group: k.group, Member: k.member, Window: uint32(k.window), Held: k.heldLocked(),
		Resets: k.resets, After: k.client.after(true)}
	s.watch(k.id, k)
	k.mu.Unlock()
	if old != nil {
		old.unwatch(k.id)
		old.send(&protocol.Unsubscribe{Sub: k.id}, func(protocol.Message, error) {})
	}
	s.send(m, func(m protocol.Message, err error) { k.onConsume(s, m, err) })
}

// onConsume takes the answer to CONSUME.
func (k *Consumer) onConsume(s *session, m protocol.Message, err error) {
	if e, ok := m.(*protocol.Error); ok {
		k.onRefused(s, e)
		return
	}
	k.mu.Lock()
	if err == nil && k.sess == s { // else it is attached again
		k.accepted = true
		k.retry.reset()
		closeOnce(k.opened)
	}
	k.mu.Unlock()
	k.send()
}

// onRefused tries again later, at the leader of that time, or ends the consumer.
func (k *Consumer) onRefused(s *session, e *protocol.Error) {
	err := translate("consume", k.group, s.welcome.Identity, e)
	k.mu.Lock()
	if k.sess != s {
		k.mu.Unlock()
		return
	}
	k.sess, k.accepted, k.refused = nil, false, err
	wait := k.retry.next()
	k.mu.Unlock()
	s.unwatch(k.id)
	switch {
	case e.Code == protocol.CodeConflict:
		k.forget()
	case !retryable(e) && e.Code != protocol.CodeNotLeader:
		k.end(err)
		return
	}
	time.AfterFunc(wait, k.attach)
}

// forget drops the records that were delivered before the group was reset. Settling them has no effect.
func (k *Consumer) forget() {
	k.mu.Lock()
	old := k.forgetLocked()
	k.mu.Unlock()
	k.reportForgotten(old)
}

// forgetLocked returns the settlements that were not sent. Report them once mu is released.
func (k *Consumer) forgetLocked() []settling {
	old := k.waiting
	k.resetCount++
	k.waiting, k.queue, k.held = nil, nil, rows.Rows[uint64]{}
	k.wakeLocked()
	return old
}

func (k *Consumer) reportForgotten(old []settling) {
	for i := range old {
		k.reportStale(&old[i])
	}
}

func (k *Consumer) reportStale(w *settling) {
	w.complete(fmt.Errorf("settle record %d of %q: %w", w.item.Offset, k.group, ErrStaleDelivery))
}

// lost handles the end of a session.
func (k *Consumer) lost(s *session) {
	k.mu.Lock()
	if k.sess == s {
		k.sess, k.accepted = nil, false
	}
	k.mu.Unlock()
	k.attach()
}

func (k *Consumer) wakeLocked() {
	close(k.wake)
	k.wake = make(chan struct{})
}

// Close ends the membership. Records that are held but not settled are delivered to other members. Records that Next or
// Fetch never returned do not count as delivered. Close waits for settlements in flight, at most
// Options.RequestTimeout.
func (k *Consumer) Close() error {
	ctx, cancel := k.client.bounded(context.Background())
	defer cancel()
	return k.closeWithin(ctx)
}

// closeWithin is Close with a limit: it waits until ctx ends.
func (k *Consumer) closeWithin(ctx context.Context) error {
	err := k.Flush(ctx)
	if s, bye := k.finish(ErrClosed); s != nil {
		_, _ = s.ask(ctx, bye)
	}
	return err
}

// Flush waits until every settlement has its answer. Acknowledged records are then durable on a majority.
func (k *Consumer) Flush(ctx context.Context) error {
	for {
		k.mu.Lock()
		idle, wake := k.err != nil || len(k.waiting) == 0 && k.inFlight == 0, k.wake
		k.mu.Unlock()
		if idle {
			return nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return fmt.Errorf("%s: settlements without an answer: %w", k.where(), ended(ctx))
		}
	}
}

// end ends the consumer; the first reason counts.
func (k *Consumer) end(err error) {
	if s, bye := k.finish(err); s != nil {
		s.send(bye, func(protocol.Message, error) {})
	}
}

// finish is end, but the caller tells the broker.
func (k *Consumer) finish(err error) (*session, *protocol.Unsubscribe) {
	k.mu.Lock()
	if k.err != nil {
		k.mu.Unlock()
		return nil, nil
	}
	if d := k.handling.Load(); d != nil && err == ErrClosed {
		k.releaseLocked(d)
	}
	k.err = err
	s, waiting := k.sess, k.waiting
	for _, d := range k.queue {
		k.held.Delete(d.id, d.Offset)
	}
	bye := &protocol.Unsubscribe{Sub: k.id, HasHeld: true, Held: k.heldLocked()}
	k.waiting, k.queue = nil, nil
	closeOnce(k.opened)
	k.wakeLocked()
	k.mu.Unlock()
	k.client.unregister(k.id)
	for i := range waiting {
		waiting[i].complete(err)
	}
	if s != nil {
		s.unwatch(k.id)
	}
	return s, bye
}

// heldLocked lists the records that the consumer holds.
func (k *Consumer) heldLocked() (list []protocol.HeldRecord) {
	for p, attempt := range k.held.All() {
		list = append(list, protocol.HeldRecord{ID: p.ID, Offset: p.Offset, Attempt: *attempt})
	}
	return list
}

func (w *settling) complete(err error) {
	if w.done != nil {
		w.done(err)
	}
}

// onLeased queues the records of a delivery.
func (k *Consumer) onLeased(s *session, m *protocol.Leased) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.err != nil || k.sess != s {
		return nil
	}
	if len(m.SPKI) != 32 || k.held.Len()+int(m.Count) > k.window+consumeWindowMax || int(m.Count) > len(m.Records) {
		return fmt.Errorf("leased: %d records and a key hash of %d bytes: %w", m.Count, len(m.SPKI), errOvershoot)
	}
	var origin *Origin
	for _, o := range m.Origin {
		origin = &Origin{o.Topic, o.Partition, o.Offset, when(o.TimeMs), o.Publisher, o.SPKI, o.Reason, o.Count}
	}
	if k.resets, k.ackWait = m.Resets, time.Duration(m.AckWaitMs)*time.Millisecond; len(k.queue) == 0 {
		k.renewed = time.Now()
	}
	records, deliveries := batch.Records(m.Records), make([]Delivery, m.Count)
	for i := range int64(m.Count) {
		d := &deliveries[i]
		*d = Delivery{consumer: k, id: m.ID, resetCount: k.resetCount, Attempt: m.Attempt,
			Message: Message{Topic: m.Topic, Partition: m.Partition, Incarnation: m.Incarnation, Offset: m.Offset + i,
				Time: when(m.TimeMs), Publisher: m.Publisher, PublisherSPKI: [32]byte(m.SPKI),
				PolicyVersion: m.PolicyVer,
				Origin:        origin}}
		var r batch.Record
		if !records.Next(&r) {
			return fmt.Errorf("leased: %d of %d records: %w", i, m.Count, errors.Join(ErrCorrupt, records.Err()))
		}
		d.Record = Record(r)
	}
	again := false
	for i := range int64(m.Count) {
		again = !k.held.Set(m.ID, m.Offset+i, m.Attempt) || again
	}
	if again { // the program gets only the newest delivery
		k.queue = slices.DeleteFunc(k.queue, func(d *Delivery) bool {
			return d.id == m.ID && d.Offset >= m.Offset && d.Offset < m.Offset+int64(m.Count)
		})
	}
	for i := range deliveries {
		k.queue = append(k.queue, &deliveries[i])
	}
	k.wakeLocked()
	return nil
}

const consumeWindowMax = 10_000

// Next returns the next record, waiting for one until ctx ends. Errors: ErrClosed after Close; *DeniedError or
// ErrNotFound when the membership has ended.
func (k *Consumer) Next(ctx context.Context) (*Delivery, error) { return k.next(ctx, nil) }

// next is Next, but returns neither a record nor an error when timeout fires.
func (k *Consumer) next(ctx context.Context, timeout <-chan time.Time) (*Delivery, error) {
	for ctx.Err() == nil {
		k.mu.Lock()
		d, err, wake := k.takeLocked(), k.err, k.wake
		late := d != nil && k.renewLocked(d)
		k.mu.Unlock()
		if late {
			k.send()
		}
		switch {
		case d != nil:
			return d, nil
		case err != nil:
			return nil, err
		}
		select {
		case <-wake:
		case <-ctx.Done():
		case <-timeout:
			return nil, nil
		}
	}
	return nil, fmt.Errorf("%s: next record: %w", k.where(), ended(ctx))
}

func (k *Consumer) takeLocked() *Delivery {
	if len(k.queue) == 0 {
		return nil
	}
	d := k.queue[0]
	k.queue[0] = nil
	k.queue = k.queue[1:]
	return d
}

// renewPart is the part of a record's lease that may have passed when the program gets it.
const renewPart = 10

// renewLocked extends the lease of d, which the program gets now, and of the records after it in the queue, unless
// they are almost new. So buffered records stay with this member as long as the program makes progress.
func (k *Consumer) renewLocked(d *Delivery) bool {
	now := time.Now()
	if now.Sub(k.renewed) <= k.ackWait/renewPart {
		return false
	}
	k.renewAllLocked(d)
	return k.readyLocked()
}

// keepAliveParts is how often a record's lease is extended per lease period while the program works on it.
const keepAliveParts = 3

// renewAll extends the leases of d and of the queued records.
func (k *Consumer) renewAll(d *Delivery) {
	k.mu.Lock()
	k.renewAllLocked(d)
	k.mu.Unlock()
	k.send()
}

func (k *Consumer) renewAllLocked(d *Delivery) {
	k.renewed = time.Now()
	k.extendLocked(d)
	for _, d := range k.queue {
		k.extendLocked(d)
	}
}

func (k *Consumer) extendLocked(d *Delivery) {
	if w := (settling{d.resetCount, d.item(protocol.SettleExtend), nil}); !k.joinLocked(&w) {
		k.waiting = append(k.waiting, w)
	}
}

// Fetch returns up to n records, as soon as there are some. After wait it returns none.
func (k *Consumer) Fetch(ctx context.Context, n int, wait time.Duration) ([]*Delivery, error) {
	d, err := k.next(ctx, time.After(wait))
	if d == nil {
		return nil, err
	}
	list := []*Delivery{d}
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(list) < n {
		d := k.takeLocked()
		if d == nil {
			break
		}
		list = append(list, d)
	}
	return list, nil
}

// Deliveries iterates over the records until ctx ends or the consumer does. Any other end than Close is yielded as an
// error. The end of ctx does not close the consumer.
func (k *Consumer) Deliveries(ctx context.Context) iter.Seq2[*Delivery, error] {
	return func(yield func(*Delivery, error) bool) {
		for {
			d, err := k.Next(ctx)
			if err == ErrClosed {
				return
			}
			if !yield(d, err) || err != nil {
				return
			}
		}
	}
}

// settle queues a settlement. done may be nil.
func (k *Consumer) settle(resetCount int, item protocol.Settlement, done func(error)) {
	w := settling{resetCount, item, done}
	k.mu.Lock()
	err, stale := k.err, resetCount != k.resetCount
	if err == nil && !stale && !k.joinLocked(&w) {
		k.waiting = append(k.waiting, w)
	}
	ready := k.readyLocked()
	k.mu.Unlock()
	switch {
	case err != nil:
		w.complete(err)
	case stale:
		k.reportStale(&w)
	case ready:
		k.send()
	}
}

// joinLocked merges an ack or an extension with the settlement before it, if their records are consecutive.
func (k *Consumer) joinLocked(w *settling) bool {
	if len(k.waiting) == 0 || w.done != nil || w.item.Op != protocol.SettleAck && w.item.Op != protocol.SettleExtend {
		return false
	}
	last := &k.waiting[len(k.waiting)-1]
	next := last.item
	next.Offset += int64(next.Count)
	if next.Count = w.item.Count; last.done != nil || next != w.item || last.item.Count == settleRecords {
		return false
	}
	last.item.Count++
	return true
}

// readyLocked reports whether something can be sent.
func (k *Consumer) readyLocked() bool {
	return k.accepted && len(k.waiting) > 0 && k.inFlight < settleFrames
}

// send sends queued settlements, a few frames at a time.
func (k *Consumer) send() {
	for {
		s, sent := k.nextFrame()
		if s == nil {
			return
		}
		m := &protocol.Settle{Sub: k.id}
		for i := range sent {
			m.Items = append(m.Items, sent[i].item)
		}
		s.send(m, func(m protocol.Message, err error) { k.onSettled(s, sent, m, err) })
	}
}

// nextFrame takes the settlements for the next frame.
func (k *Consumer) nextFrame() (*session, []settling) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.readyLocked() {
		return nil, nil
	}
	n, records := 0, uint32(0)
	for n < min(len(k.waiting), settleItems) && records+k.waiting[n].item.Count <= settleRecords {
		records += k.waiting[n].item.Count
		n++
	}
	sent := k.waiting[:n:n]
	if k.waiting = k.waiting[n:]; len(k.waiting) == 0 {
		k.waiting = nil
	}
	k.inFlight++
	return k.sess, sent
}

// onSettled handles an answer. Settlements that the broker may not have got are sent again, which is harmless.
func (k *Consumer) onSettled(s *session, sent []settling, m protocol.Message, err error) {
	failed, _ := m.(*protocol.Error)
	if err != nil || failed != nil &&
		(retryable(failed) || failed.Outcome == protocol.OutcomeUnknown || failed.Code == protocol.CodeNotLeader) {
		k.sendAgain(s, sent)
		if failed != nil {
			k.onRefused(s, failed)
		}
		return
	}
	if failed != nil {
		err = translate("settle", k.group, s.welcome.Identity, failed)
		if failed.Code == protocol.CodeLimit { // Nack does not wait for an answer
			k.client.events.put(&LimitedEvent{Text: err.Error()})
		}
	}
	k.forgetSettled(sent)
	stale := k.staleOf(m)
	number := uint64(0)
	for i := range sent {
		w := &sent[i]
		number += uint64(w.item.Count)
		if stale[number-1] { // a settlement with a waiter has one record
			k.reportStale(w)
		} else {
			w.complete(err)
		}
	}
	k.send()
}

// sendAgain puts settlements back to the front of the queue, until the consumer is a member again.
func (k *Consumer) sendAgain(s *session, sent []settling) {
	k.mu.Lock()
	k.inFlight--
	end, old := k.err, 0
	for old < len(sent) && sent[old].resetCount != k.resetCount { // the group was reset since; they are in front
		old++
	}
	stale := sent[:old]
	if sent = sent[old:]; end == nil {
		k.waiting = append(sent, k.waiting...)
	}
	if k.sess == s {
		k.accepted = false
	}
	k.wakeLocked()
	k.mu.Unlock()
	for i := range stale {
		k.reportStale(&stale[i])
	}
	if end != nil {
		for i := range sent {
			sent[i].complete(end)
		}
	}
}

// forgetSettled forgets settled records.
func (k *Consumer) forgetSettled(sent []settling) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.inFlight--
	for i := range sent {
		item := &sent[i].item
		for at := item.Offset; at < item.Offset+int64(item.Count) && item.Op != protocol.SettleExtend; at++ {
			if attempt := k.held.Get(item.ID, at); attempt != nil && *attempt == item.Attempt {
				k.held.Delete(item.ID, at)
			}
		}
	}
	k.wakeLocked()
}

// staleOf finds the records that did not count by their numbers in the frame.
func (k *Consumer) staleOf(m protocol.Message) map[uint64]bool {
	a, ok := m.(*protocol.Settled)
	if !ok || len(a.Stale) == 0 {
		return nil
	}
	stale := map[uint64]bool{}
	for _, i := range a.Stale {
		stale[i] = true
	}
	return stale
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
