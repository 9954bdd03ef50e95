package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// ask submits a command through a node.
func (m *member) ask(t *testing.T, auth propose.AuthVersion, cmd []byte) (apply.Result, uint64, error) {
	t.Helper()
	return m.Replica.SubmitAndWait(contextFor(t, time.Minute), auth, cmd)
}

// TestSeveralAnyNode: every node takes requests; what was answered can be read on the same node once the index is
// applied.
func TestSeveralAnyNode(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		f.ready(f.ids...)
		for i, id := range f.ids {
			m := f.nodes[id]
			name := topic.Name("orders." + id)
			r, index, err := m.ask(t, propose.AuthVersion{Policy: uint64(i)},
				state.Encode(&state.CreateTopic{Name: name, Spec: protocol.TopicSpec{Partitions: 1},
					By: "test"}))
			if err != nil || !r.Created {
				t.Fatalf("%s: %+v, %v", id, r, err)
			}
			if err := m.Replica.WaitApplied(t.Context(), index); err != nil {
				t.Fatal(err)
			}

			got, _ := m.Replica.View().Topic(name)
			if d := cmp.Diff(r.Topic, got); d != "" {
				t.Errorf("%s: %s", id, d)
			}

			r, _, err = m.ask(t, propose.AuthVersion{Policy: uint64(i)},
				state.Encode(&policystate.SetPolicy{Expect: uint64(i), Document: fmt.Append(nil, i),
					By: "test"}))
			if err != nil || r.PolicyVersion != uint64(i+1) {
				t.Fatalf("%s: policy: %+v, %v", id, r, err)
			}
		}

		f.settle()
		f.ready(f.ids...)
		for _, m := range f.nodes {
			r, index, err := m.ask(t, propose.AuthVersion{Policy: 2}, publish(1, 1, 0, smallBody(0)))
			if resultText(err) != "rejected: stale" || index == 0 {
				t.Errorf("%s: judged by an old policy: %+v, %s", m.id, r, resultText(err))
			}
		}
		f.same()
	})
}

// TestSeveralForward: clients on all nodes publish while the leader is stopped, killed and started again. What was
// acknowledged is on every node, once, in order; clients of other nodes do not notice a clean stop.
func TestSeveralForward(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, end := range map[string]func(f *testCluster, id string){
		"stopped": (*testCluster).stop, "killed": (*testCluster).kill,
	} {
		t.Run(name, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				const count = 60
				f.startAll()
				leader := f.ready(f.ids...)
				part := createTopic(t, leader.Replica, "orders")
				f.settle()
				var testProducers []*testProducer
				var work sync.WaitGroup

				for i, id := range f.ids {
					a := &testProducer{t, f.nodes[id].Replica.Submit, byte(i + 1), part, map[string]int{}}
					testProducers = append(testProducers, a)
					if f.nodes[id] != leader {
						work.Go(func() { a.write(count, rand.New(rand.NewPCG(1, uint64(i)))) })
					} else {
						a.write(count, rand.New(rand.NewPCG(1, uint64(i))))
					}
				}

				time.Sleep(500 * time.Millisecond)
				end(f, string(leader.id))
				work.Wait()
				for _, a := range testProducers {
					t.Logf("producer %d: %v", a.producer, a.outcomes)
					if lost := a.outcomes["rejected: shutdown"] + a.outcomes["rejected: not leader"] +
						a.outcomes["rejected: no leader"]; lost > 0 {
						t.Errorf("producer %d: %v", a.producer, a.outcomes)
					}
				}

				f.start(string(leader.id))
				f.same()
				for _, m := range f.nodes {
					m.checkProduced(t, part, testProducers, count)
				}
			})
		})
	}
}

// TestSeveralNoMajority: without a majority a request is rejected after 10 s, on the previous leader as on any other
// node.
func TestSeveralNoMajority(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		leader := f.ready(f.ids...)
		part := createTopic(t, leader.Replica, "orders")
		f.settle()
		var left *member

		for id, m := range f.nodes {
			if m != leader && left == nil {
				left = m
				continue
			}
			defer f.start(id)
			f.kill(id)
		}

		time.Sleep(5 * time.Second)
		if id, _ := left.Replica.Leader(); id != "" {
			t.Fatalf("%s leads", id)
		}

		start := time.Now()
		_, _, err := left.ask(t, propose.AuthVersion{}, publish(part, 1, 0, smallBody(0)))
		if took := time.Since(start); resultText(err) != "rejected: no leader" || took > 11*time.Second {
			t.Errorf("%s after %v", resultText(err), took)
		}
		synctest.Wait()
	})
}
