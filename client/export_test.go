package client

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Feed is a subscription without a connection: the same DELIVER comes again and again.
type Feed struct {
	sub   *Subscription
	frame []byte
	m     protocol.Deliver
}

// NewFeed makes a feed of m.
func NewFeed(m *protocol.Deliver) *Feed {
	c := newClient(Options{Logger: slog.New(slog.DiscardHandler)}, nil)
	p := &m.Parts[0]
	sub := newSubscription(c, SubscribeOptions{Topics: []string{p.Topic}, WindowBytes: 1 << 40, WindowRecords: 1 << 40})
	sub.assign(nil, []protocol.Assignment{{Topic: p.Topic, Partition: p.Partition, Incarnation: p.Incarnation}})
	return &Feed{sub: sub, frame: protocol.AppendFrame(nil, m, 0)[4:]}
}

// Next decodes the frame again when its messages are used up.
func (f *Feed) Next() *Message {
	if f.sub.recordsLeft == 0 {
		if _, err := protocol.DecodeDeliver(f.frame, &f.m); err != nil {
			panic(err)
		}

		for _, p := range f.sub.parts {
			p.position = 0
		}

		f.m.Parts[0].Next = 0
		if err := f.sub.onDeliver(nil, &f.m); err != nil {
			panic(err)
		}
	}

	m, err := f.sub.Next(context.Background())
	if err != nil && err != io.EOF {
		panic(err)
	}
	return m
}

// Queue receives a part, and returns the offsets at which the queued deliveries end.
func (f *Feed) Queue(p protocol.DeliverPart) (ends []int64, err error) {
	err = f.sub.onDeliver(nil, &protocol.Deliver{Parts: []protocol.DeliverPart{p}})
	for _, d := range f.sub.queue {
		ends = append(ends, d.next)
	}
	return ends, err
}

// Gap receives the event that a partition continues at a later offset.
func (f *Feed) Gap(topic string, to int64) {
	f.sub.onEvent(nil, &protocol.Event{Type: protocol.EventGap, Topic: topic, Value: uint64(to)})
}

// Subscription returns the feed's subscription.
func (f *Feed) Subscription() *Subscription { return f.sub }

// ServerOrder tries a list of servers with a leader hint and says the order.
func ServerOrder(addrs []string, lost int, leader string, publishes bool) []string {
	l := &serverList{addrs: addrs}
	for range lost {
		l.lost("", "")
	}
	l.setLeader(leader)
	return l.order(publishes)
}

// BackoffWaits returns the first n waits.
func BackoffWaits(n int) []time.Duration {
	var b backoff
	waits := make([]time.Duration, n)
	for i := range waits {
		waits[i] = b.next()
	}
	return waits
}

// Bounds of a wait.
const (
	BackoffMin = backoffMin
	BackoffMax = backoffMax
)

// Translate is translate.
func Translate(op, resource, principal string, m *protocol.Error) error {
	return translate(op, resource, principal, m)
}

// SendQueue is sendQueue.
var SendQueue = sendQueue

// ProducerTopics returns how many topics the producer knows, and how many of them it checks at each tick.
func (c *Client) ProducerTopics() (known, active int) {
	c.producer.mu.Lock()
	defer c.producer.mu.Unlock()
	return len(c.producer.topics), len(c.producer.active)
}

// WrittenAlone returns the last frame that a caller of Publish has written itself.
func (c *Client) WrittenAlone() []byte {
	c.producer.mu.Lock()
	s := c.producer.sess
	c.producer.mu.Unlock()
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.alone
}

// Resolved reports whether a record has its outcome, and no longer counts for the window.
func (c *Client) Resolved(f *Future) bool {
	c.producer.mu.Lock()
	defer c.producer.mu.Unlock()
	return f.batch.done.completed()
}
