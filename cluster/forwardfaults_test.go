package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// testProducer publishes numbered records through one node, several at a time, as a client does. After a rejected or
// unknown record, it waits for all answers and resends from that record on, with the same sequences.
type testProducer struct {
	t        *testing.T
	submit   func(j propose.AuthVersion, cmd []byte, done propose.Done)
	producer byte
	part     topic.PartitionID
	outcomes map[string]int
}

func (p *testProducer) body(n int) []byte { return fmt.Appendf(nil, "%d %d", p.producer, n) }

// write publishes records until all of them are acknowledged.
func (p *testProducer) write(count int, random *rand.Rand) {
	for acked := 0; acked < count; {
		burst := min(1+random.IntN(8), count-acked)
		var r replies
		for i := range burst {
			p.submit(propose.AuthVersion{}, publish(p.part, p.producer, uint64(acked+i), p.body(acked+i)), r.done(i))
		}

		for len(r.all()) < burst {
			time.Sleep(5 * time.Millisecond)
		}

		good := true
		for i, x := range r.all() {
			if x.n != i {
				p.t.Errorf("producer %d: answer %d is to command %d of a burst", p.producer, i, x.n)
			}
			if x.err == nil && !x.result.Status.Done() && x.result.Status != apply.StatusSequence {
				p.t.Errorf("producer %d: %+v", p.producer, x.result)
			}

			what := resultText(x.err)
			if x.err == nil {
				what = x.result.Status.String()
			}

			p.outcomes[what]++
			if good = good && x.err == nil && x.result.Status.Done(); good {
				acked++
			}
		}

		time.Sleep(time.Duration(20+random.IntN(300)) * time.Millisecond)
	}
}

// followLeaders tells every node who leads, as its own replica sees it, until ctx ends.
func (n *forwardNet) followLeaders(ctx context.Context) (wait func()) {
	var work sync.WaitGroup
	for _, id := range n.ids {
		work.Go(func() {
			for l := range n.nodes[id].Replica.Leadership().Changes(ctx) {
				time.Sleep(10 * time.Millisecond) // meanwhile commands go to a node that no longer leads
				if l.ID != "" {
					l.Address = address(raft.ServerID(l.ID))
				}
				n.queues[id].source.Set(l)
			}
		})
	}

	return work.Wait
}

// TestForwardedPublishesSurviveFaults: clients on all nodes publish while leadership moves, links break and leaders are
// cut off. Every acknowledged record is in the log once, in the order of its producer, and answers came in the order of
// the commands.
//
// Catalogue: R-01.
func TestForwardedPublishesSurviveFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	for seed := range suite.Pick(2, 4, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inForwardNet(t, three, func(t *testing.T, p *forwardNet) { forwardUnderFaults(t, p, uint64(seed)) })
		})
	}
}

func forwardUnderFaults(t *testing.T, p *forwardNet, seed uint64) {
	const count = 150
	part := createTopic(t, p.leader().Replica, "orders")
	ctx, stop := context.WithCancel(t.Context())
	told := p.followLeaders(ctx)
	var testProducers []*testProducer
	var work sync.WaitGroup

	for i, id := range p.ids {
		p.queues[id].set(func(n *forwarder) { // time in which a link can be cut
			n.propose = func(cmd []byte, done propose.Done, pass func([]byte, propose.Done)) {
				time.Sleep(3 * time.Millisecond)
				pass(cmd, done)
			}
		})
		a := &testProducer{t, p.queues[id].Submit, byte(i + 1), part, map[string]int{}}
		testProducers = append(testProducers, a)
		work.Go(func() { a.write(count, rand.New(rand.NewPCG(seed, uint64(i)))) })
	}

	written := make(chan struct{})
	go func() {
		work.Wait()
		close(written)
	}()

	p.disturb(rand.New(rand.NewPCG(seed, 100)), written)
	stop()
	told()
	for _, a := range testProducers {
		t.Logf("seed %d, producer %d: %v", seed, a.producer, a.outcomes)
	}

	p.settle(p.nodes["n1"], p.nodes["n2"], p.nodes["n3"])
	for _, id := range p.ids {
		p.nodes[id].checkProduced(t, part, testProducers, count)
	}
}

// disturb breaks something every now and then, until done is closed, and then repairs everything.
func (n *forwardNet) disturb(random *rand.Rand, done <-chan struct{}) {
	cut := raft.ServerID("")
	mend := func() {
		if cut != "" {
			n.queues[cut].links.Resume()
			n.heal()
			cut = ""
		}
	}

	for {
		select {
		case <-done:
			mend()
			return
		case <-time.After(time.Duration(20+random.IntN(400)) * time.Millisecond):
		}

		victim := n.ids[random.IntN(len(n.ids))]
		switch what := random.IntN(4); {
		case what == 0 || cut != "":
			mend()
		case what == 1:
			n.queues[victim].cut()
		case what == 2:
			n.nodes[victim].Replica.Raft().LeadershipTransfer() // fails on two of three
		default:
			cut = victim
			n.cutOff(victim)
			n.queues[victim].links.Suspend(errors.New("the test cuts it off"))
		}
	}
}

// checkProduced reads a partition and compares it with what its producers wrote.
func (m *member) checkProduced(t *testing.T, p topic.PartitionID, testProducers []*testProducer, count int) {
	t.Helper()
	end, next := m.Log.NextOffset(p), map[byte]int{}
	if end != topic.Offset(count*len(testProducers)) {
		t.Errorf("%s holds %d records, want %d", m.id, end, count*len(testProducers))
	}

	for at := topic.Offset(0); at < end; {
		data, after, _, err := m.Log.Read(p, at, 1<<20, nil)
		if err != nil || after == at {
			t.Fatalf("%s: read at %d: %d, %v", m.id, at, after, err)
		}

		var b batch.Batch
		for len(data) > 0 {
			if data, err = batch.Parse(data, &b); err != nil {
				t.Fatal(err)
			}

			var r batch.Record
			for c := batch.Records(b.Records); c.Next(&r); {
				a := testProducers[b.Producer[0]-1]
				if want := a.body(next[a.producer]); string(r.Body) != string(want) {
					t.Fatalf("%s: record %q of producer %d, want %q", m.id, r.Body, a.producer, want)
				}
				next[a.producer]++
			}
		}

		at = after
	}
}
