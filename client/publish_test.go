package client_test

import (
	"errors"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		c := w.dial()
		for i := range 3 {
			ack, err := c.Publish(t.Context(), "orders", client.Record{Body: body(i)})
			if err != nil || ack.Offset != int64(i) || ack.Topic != "orders" {
				t.Fatalf("publish %d: %+v, %v", i, ack, err)
			}
		}
		w.wantRecords("orders", 3)
	})
}

// smallBatches makes many batches out of few records.
func smallBatches(o *client.Options) { o.BatchBytes, o.WindowBytes = 512, 16<<10 }

// A connection that breaks at random points loses, duplicates and reorders nothing.
func TestPublishThroughCuts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		seed := suite.Seed(t)
		rnd := rand.New(rand.NewPCG(seed, 0))
		w.wrapConns(func(c net.Conn) net.Conn { return clienttest.Breaking(c, 8_000+rnd.IntN(60_000)) })
		c := w.dial(smallBatches)
		const n = 20_000
		publishMany(t, c, n)
		w.wantRecords("orders", n)
		if w.broker.duplicates == 0 {
			t.Error("no resend was recognised: the test cut nothing of interest")
		}

		t.Logf("%d connections, %d batches, %d of them known already", w.broker.hellos, w.broker.publishes,
			w.broker.duplicates)
	})
}

// A rejection in the middle makes the client renumber its batches; order holds.
func TestPublishThroughRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		rnd := rand.New(rand.NewPCG(1, 2))
		codes := []protocol.Code{protocol.CodeOverloaded, protocol.CodeNotLeader, protocol.CodeNoQuorum,
			protocol.CodeTimeout}

		w.broker.onFrame = func(c *fakeConn, id uint64, m protocol.Message) bool {
			if _, ok := m.(*protocol.Publish); !ok || rnd.IntN(10) > 0 {
				return false
			}
			c.reject(id, codes[rnd.IntN(len(codes))], protocol.OutcomeRejected)
			return true
		}

		c := w.dial(smallBatches)
		const n = 3_000
		publishMany(t, c, n)
		w.wantRecords("orders", n)
	})
}

// An UNKNOWN answer is resolved by sending again with the same numbers, whether the
// batch was stored or not.
func TestPublishThroughUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		rnd := rand.New(rand.NewPCG(3, 4))
		w.broker.onFrame = func(c *fakeConn, id uint64, m protocol.Message) bool {
			p, ok := m.(*protocol.Publish)
			if !ok {
				return false
			}

			switch rnd.IntN(30) {
			case 0: // stored, outcome unknown
				w.broker.appendBatch(p.Producer, &p.Batches[0])
				c.reject(id, protocol.CodeUnknownOutcome, protocol.OutcomeUnknown)
			case 1: // not stored, outcome unknown
				c.reject(id, protocol.CodeUnknownOutcome, protocol.OutcomeUnknown)
			case 2: // known not to be stored
				c.reject(id, protocol.CodeOverloaded, protocol.OutcomeRejected)
			default:
				return false
			}

			return true
		}

		c := w.dial(smallBatches)
		const n = 3_000
		if publishMany(t, c, n) == 0 {
			t.Error("no record was recognised as a duplicate")
		}
		w.wantRecords("orders", n)
	})
}

// A batch that is refused permanently fails alone; those behind it are stored.
func TestPublishRefusedForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.create("orders", 1)
		count := 0
		w.broker.onFrame = func(c *fakeConn, id uint64, m protocol.Message) bool {
			if _, ok := m.(*protocol.Publish); !ok {
				return false
			}

			count++
			if count != 2 {
				return false
			}

			c.send(id, &protocol.Error{Code: protocol.CodeDenied, Outcome: protocol.OutcomeRejected, Rule: "writers",
				Line: 12, PolicyVer: 3})
			return true
		}

		c := w.dial()
		var futures []*client.Future
		for i := range 4 {
			futures = append(futures, c.PublishAsync(t.Context(), "orders", client.Record{Body: body(i)}))
			synctest.Wait()
		}

		for i, f := range futures {
			_, err := f.Wait(t.Context())
			if (i == 1) != (err != nil) {
				t.Errorf("record %d: %v", i, err)
			}
		}

		_, err := futures[1].Wait(t.Context())
		denied, ok := errors.AsType[*client.DeniedError](err)
		if !ok || denied.Rule != "writers" || denied.Line != 12 || denied.PolicyVersion != 3 ||
			!errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v", err)
		}
		if got := len(w.broker.records("orders", 0)); got != 3 {
			t.Errorf("%d records stored, want 3", got)
		}
	})
}
