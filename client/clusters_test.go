package client_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// becomeCluster lets the clients reconnect to a broker with another cluster id.
func (f *fixture) becomeCluster(id string) {
	f.broker.mu.Lock()
	f.broker.cluster = id
	f.broker.mu.Unlock()
	f.broker.cut()
	<-time.After(time.Minute)
}

func (f *fixture) answerWith(onFrame func(c *fakeConn, id uint64, m protocol.Message) bool) {
	f.broker.mu.Lock()
	defer f.broker.mu.Unlock()
	f.broker.onFrame = onFrame
}

// TestStatePerCluster: a client shows its applied index and its cursors only to the cluster that they are from, and
// still has them when it returns.
func TestStatePerCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		asked := make(chan *protocol.Subscribe, 1)
		w.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
			s, ok := m.(*protocol.Subscribe)
			if ok {
				asked <- s
				at := map[string]int64{"test": 700, "other": 5}[w.broker.cluster]
				c.send(id, &protocol.Subscribed{Applied: uint64(at),
					Assignments: []protocol.Assignment{{Topic: "orders", Incarnation: 1, Start: at, End: at}}})
			}
			return ok
		})

		subscribe(t, w.dial(), client.SubscribeOptions{Topics: []string{"orders"}})
		<-asked
		for _, step := range []struct {
			cluster string
			at      int64
		}{{"other", 0}, {"test", 700}, {"other", 5}} {
			w.becomeCluster(step.cluster)
			m, cursor := <-asked, int64(0)
			for _, c := range m.Cursors {
				cursor += c.Offset
			}
			if m.After != uint64(step.at) || cursor != step.at {
				t.Errorf("%+v: after %d, cursors %+v", step, m.After, m.Cursors)
			}
		}
	})
}

// TestDeliveriesStayInTheirCluster: in a restored cluster, the same ids and offset may name another record.
func TestDeliveriesStayInTheirCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
			join, ok := m.(*protocol.Consume)
			if !ok {
				return false
			}
			if len(join.Held) > 0 {
				t.Errorf("cluster %s is told of %+v", w.broker.cluster, join.Held)
			}

			c.send(id, &protocol.OK{})
			if w.broker.cluster == "test" {
				c.send(0, &protocol.Leased{Sub: join.Sub, AckWaitMs: 1 << 30, Runs: []protocol.Run{
					{Topic: "orders", ID: 1, Count: 1, Attempt: 1, Records: batch.AppendRecord(nil, &batch.Record{})}}})
			}
			return true
		})

		consumer, err := w.dial().OpenConsumer(t.Context(), "billing", client.ConsumeOptions{})
		if err != nil {
			t.Fatal(err)
		}

		d, err := consumer.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		w.becomeCluster("restored")
		if err := d.AckSync(t.Context()); !errors.Is(err, client.ErrStaleDelivery) {
			t.Errorf("ack: %v", err)
		}
	})
}

// TestUnknownCode: the flag in ERROR decides whether the client tries again.
func TestUnknownCode(t *testing.T) {
	for _, retry := range []bool{false, true} {
		for _, kind := range []protocol.Kind{protocol.KindTopicGet, protocol.KindPublish, protocol.KindSubscribe} {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				w.broker.create("orders", 1)
				w.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
					if m.Kind() == kind {
						w.broker.onFrame = nil
						c.send(id, &protocol.Error{Code: 9_999, Outcome: protocol.OutcomeRejected, Retry: retry})
					}
					return m.Kind() == kind
				})

				c := w.dial()
				_, get := c.Topics().Get(t.Context(), "orders")
				_, pub := c.Publish(t.Context(), "orders", client.Record{Body: body(0)})
				_, sub := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}})
				if err := errors.Join(get, pub, sub); (err == nil) != retry {
					t.Errorf("%v with retry %v: %v", kind, retry, err)
				}
			})
		}
	}
}

// TestFirstAttemptIsNoDuplicate: the broker has the record of a copy of this process, and not this one.
func TestFirstAttemptIsNoDuplicate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		w.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
			_, ok := m.(*protocol.Publish)
			if ok {
				c.send(id, &protocol.Published{Batches: []protocol.PublishedBatch{{Duplicate: true}}})
			}
			return ok
		})

		_, err := w.dial().Publish(t.Context(), "orders", client.Record{})
		if _, ok := errors.AsType[*client.RejectedError](err); !ok {
			t.Errorf("got %v, want a rejection", err)
		}
	})
}
