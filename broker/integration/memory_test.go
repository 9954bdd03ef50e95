package integration

import (
	"encoding/binary"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// grownBy returns how much more memory the process holds after f, once everything that f caused is idle. Call it in a
// bubble.
func grownBy(f func()) int64 {
	synctest.Wait()
	before := heap()
	f()
	synctest.Wait()
	return int64(heap()) - int64(before)
}

// TestUnreadSubscriptionsHoldLittleMemory has clients with 256 subscriptions each that read nothing when one large
// record comes: the broker prepares a delivery or two for each, not 256.
//
// Catalogue: O-03.
func TestUnreadSubscriptionsHoldLittleMemory(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		publisher := n.Dial(t, "publisher")
		publisher.Publish("t", 0, "the topic is there")
		const conns, subscriptions = 4, 256
		var stopped []*brokertest.Raw

		for range conns {
			r := n.Dial(t, "stopped")
			for i := range subscriptions {
				r.Request(&protocol.Subscribe{Sub: uint64(i + 1), Patterns: []string{"t"}, CreditBytes: 1 << 40,
					CreditRecords: 1 << 40})
			}
			stopped = append(stopped, r)
		}

		grown := grownBy(func() {
			m := protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{{Topic: "t", Sequence: 1,
				Count: 1, Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 1_000_000)})}}}
			if a := publisher.Request(&m); a.Kind() != protocol.KindPublished {
				t.Fatalf("%#v", a)
			}
		})

		if most := int64(conns * 8 << 20); grown > most {
			t.Errorf("%d clients with %d subscriptions, none of which reads, made the broker grow by %d MiB, want at most %d",
				conns, subscriptions, grown>>20, most>>20)
		}

		for delivered := 0; delivered < subscriptions; { // a client that resumes reading gets everything
			if d, ok := stopped[0].Receive().(*protocol.Deliver); ok {
				delivered += int(d.Parts[0].Records)
			}
		}
	})
}

// TestAnnouncedBytesTakeNoMemory announces a large frame on each of 200 connections and sends one byte of it: memory is
// taken for what has arrived, not for what was announced.
//
// Catalogue: P-01.
func TestAnnouncedBytesTakeNoMemory(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		const conns = 200
		var open []interface{ Write([]byte) (int, error) }
		for range conns {
			open = append(open, n.Dial(t, "dripping"))
		}

		begin := append(binary.BigEndian.AppendUint32(nil, 1<<20), 0x93)
		grown := grownBy(func() {
			for _, r := range open {
				if _, err := r.Write(begin); err != nil {
					t.Fatal(err)
				}
			}
		})

		if most := int64(4 << 20); grown > most {
			t.Errorf("%d connections that sent 5 bytes each made the broker grow by %d MiB, want at most %d", conns,
				grown>>20, most>>20)
		}
	})
}

// TestUnreadLeasesHoldLittleMemory leases to a member of a group 100 MB of records that it does not read: the broker
// loads them only as it sends them.
//
// Catalogue: O-03.
func TestUnreadLeasesHoldLittleMemory(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		publisher, r := n.Dial(t, "publisher"), n.Dial(t, "member")
		m := protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{{Topic: "t", Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 1_000_000)})}}}
		const records = 100
		for ; m.Batches[0].Sequence < records; m.Batches[0].Sequence++ {
			if a := publisher.Request(&m); a.Kind() != protocol.KindPublished {
				t.Fatalf("%#v", a)
			}
		}

		if a := r.Request(&protocol.GroupCreate{Name: "g", Spec: protocol.GroupSpec{Topics: []string{"t"}},
			Start: protocol.StartEarliest}); brokertest.Code(a) != 0 {
			t.Fatalf("%#v", a)
		}

		grown := grownBy(func() { r.Send(&protocol.Consume{Sub: 1, Group: "g", Member: [16]byte{1}, Window: records}) })
		if most := int64(8 << 20); grown > most {
			t.Errorf("a member that reads nothing made the broker grow by %d MiB, want at most %d", grown>>20, most>>20)
		}

		for got := 0; got < records; {
			if d, ok := r.Receive().(*protocol.Leased); ok {
				for _, run := range d.Runs {
					got += int(run.Count)
				}
			}
		}
	})
}

// TestUnsentBytesPerIdentityAreLimited has 60 connections of one identity that read nothing: together they hold no more
// than the identity may, and another identity is served.
//
// Catalogue: O-05.
func TestUnsentBytesPerIdentityAreLimited(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(l *session.Limits) { l.InFlightBytes = 8 << 20 })
		publisher, other := n.Dial(t, "publisher"), n.Dial(t, "other")
		publisher.Publish("t", 0, "the topic is there")
		subscribe := protocol.Subscribe{Sub: 1, Patterns: []string{"t"}, CreditBytes: 1 << 40, CreditRecords: 1 << 40}
		other.Request(&subscribe)
		const conns = 60
		var stopped []*brokertest.Raw
		for range conns {
			r := n.Dial(t, "stopped")
			r.Request(&subscribe)
			stopped = append(stopped, r)
		}

		grown := grownBy(func() {
			m := protocol.Publish{Producer: [16]byte{1}, Batches: []protocol.PublishBatch{{Topic: "t", Sequence: 1,
				Count: 1, Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 1_000_000)})}}}
			publisher.Request(&m)
		})

		if most := int64(conns*300<<10 + 16<<20); grown > most { // the network of the test holds 256 KiB of each
			t.Errorf("%d connections that read nothing made the broker grow by %d MiB, want at most %d", conns,
				grown>>20, most>>20)
		}

		var reading sync.WaitGroup
		for _, r := range append(stopped, other) {
			reading.Go(func() {
				if m, err := r.ReadFrame(); err != nil || m.Kind() != protocol.KindDeliver {
					t.Errorf("%#v, %v", m, err)
				}
			})
		}
		reading.Wait()
	})
}

// TestPartialFramesPerIdentityAreLimited begins a large frame on each of 60 connections and holds the last byte back:
// together they hold no more than the identity may, and each is served once it goes on.
//
// Catalogue: O-05.
func TestPartialFramesPerIdentityAreLimited(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(l *session.Limits) { l.InFlightBytes = 8 << 20 })
		n.Dial(t, "publisher").Publish("t", 0, "the topic is there")
		const conns = 60
		var open []*brokertest.Raw
		for range conns {
			open = append(open, n.Dial(t, "slow"))
		}

		m := protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "t", Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 1_000_000)})}}}
		frame := protocol.AppendFrame(nil, &m, 1)
		last := len(frame) - 1
		var sending sync.WaitGroup
		grown := grownBy(func() {
			for _, r := range open {
				sending.Go(func() { r.Write(frame[:last]) })
			}
		})

		if most := int64(conns*(300+64)<<10 + 16<<20); grown > most { // the network of the test holds 256 KiB of each
			t.Errorf("%d frames that are not whole made the broker grow by %d MiB, want at most %d", conns, grown>>20,
				most>>20)
		}

		for _, r := range open {
			sending.Go(func() { r.Write(frame[last:]) })
		}

		for _, r := range open {
			if a := r.Receive(); a.Kind() != protocol.KindPublished && brokertest.Code(a) != protocol.CodeSequence {
				t.Errorf("%#v", a)
			}
		}
		sending.Wait()
	})
}
