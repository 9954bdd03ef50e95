package cluster_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// memberChurn is a testCluster whose members change while nodes die, come back and are cut off.
type memberChurn struct {
	*testCluster
	random  *rand.Rand
	live    atomic.Pointer[[]*member] // the nodes that clients may use
	changes sync.WaitGroup            // under way
	did     map[string]int
}

// TestMembershipChangesSurviveFaults: nodes are added, removed and lose their vote while others die and links break,
// also in the middle of a change, and clients publish through any of them. Every acknowledged record is on every
// member, once, in order; all agree who the members are.
//
// Catalogue: R-04.
func TestMembershipChangesSurviveFaults(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	for seed := range suite.Pick(0, 2, 60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &memberChurn{testCluster: newTestCluster(t, threeIDs...), random: rand.New(rand.NewPCG(uint64(seed), 4)),
					did: map[string]int{}}
				s.run(uint64(seed))
			})
		})
	}
}

func (c *memberChurn) run(seed uint64) {
	const count = 400
	c.startAll()
	part := createTopic(c.t, c.ready(c.ids...).Replica, "orders")
	c.settle()
	c.stopRemoved()
	var testProducers []*testProducer
	var work sync.WaitGroup
	for i := range 3 {
		a := &testProducer{c.t, c.submitter(i), byte(i + 1), part, map[string]int{}}
		testProducers = append(testProducers, a)
		work.Go(func() { a.write(count, rand.New(rand.NewPCG(seed, uint64(i)))) })
	}

	written := make(chan struct{})
	go func() {
		work.Wait()
		close(written)
	}()

	for over := false; !over; {
		select {
		case <-written:
			over = true
		case <-time.After(time.Duration(100+c.random.IntN(1500)) * time.Millisecond):
			c.step()
			c.stopRemoved()
		}
	}

	c.changes.Wait()
	c.finish()
	c.t.Logf("seed %d: %v; members %v", seed, c.did, c.ids)
	c.same()
	for _, id := range c.ids {
		c.nodes[id].checkProduced(c.t, part, testProducers, count)
	}
}

// submitter is one client: it stays with a node for as long as that runs, and goes to another one with nothing in
// flight.
func (c *memberChurn) submitter(number int) func(propose.AuthVersion, []byte, propose.Done) {
	var at *member
	var inFlight atomic.Int64
	return func(j propose.AuthVersion, cmd []byte, done propose.Done) {
		if live := *c.live.Load(); inFlight.Load() == 0 && !slices.Contains(live, at) {
			at = live[number%len(live)]
		}
		inFlight.Add(1)
		at.Replica.Submit(j, cmd, func(r apply.Result, index uint64, err error) {
			inFlight.Add(-1)
			done(r, index, err)
		})
	}
}

// publishes tells clients which nodes run, except one that is about to end.
func (c *memberChurn) publishes(but string) {
	var list []*member
	for _, id := range c.running() {
		if id != but {
			list = append(list, c.nodes[id])
		}
	}
	c.live.Store(&list)
}

// stopRemoved stops the nodes that know that they were removed.
func (c *memberChurn) stopRemoved() {
	for _, id := range c.running() {
		select {
		case <-c.nodes[id].Replica.Removed():
			c.end(id)
			c.drop(id)
		default:
		}
	}
	c.publishes("")
}

func (c *memberChurn) end(id string) {
	c.publishes(id)
	c.kill(id)
}

func (c *memberChurn) drop(id string) {
	c.ids = slices.DeleteFunc(slices.Clone(c.ids), func(i string) bool { return i == id })
}

// again starts a node that was stopped, unless it has learned meanwhile that it was removed.
func (c *memberChurn) again(id string) {
	_, err := c.open(id, c.joiner(id, c.running()...))
	switch {
	case errors.Is(err, datadir.ErrRemoved):
		c.drop(id)
	case err != nil:
		c.t.Fatal(err)
	}
	c.publishes("")
}

func (c *memberChurn) any() *member {
	running := c.running()
	return c.nodes[running[c.random.IntN(len(running))]]
}

func (c *memberChurn) leader() *member {
	for _, id := range c.running() {
		if c.nodes[id].Replica.Raft().State() == raft.Leader {
			return c.nodes[id]
		}
	}
	return c.any()
}

// ask starts a change through any node, and ignores the result.
func (c *memberChurn) ask(what string, change protocol.MemberChange) {
	c.did[what]++
	through := c.any()
	c.changes.Go(func() { _ = through.change(c.t, change) })
}

// step does one thing, or one in the middle of another.
func (c *memberChurn) step() {
	switch c.random.IntN(6) {
	case 0:
		c.add()
	case 1:
		c.takeAway()
	case 2:
		victim := c.any()
		if l := c.leader(); victim != l {
			c.did["demote"]++
			l.Replica.Raft().DemoteVoter(victim.id, 0, time.Second) // the leader gives it back
		}
	case 3:
		c.ask("transfer", protocol.MemberChange{Action: protocol.ActionTransfer})
	case 4:
		c.disturb(c.any())
	case 5:
		if c.random.IntN(2) == 0 {
			c.add()
		} else {
			c.takeAway()
		}
		time.Sleep(time.Duration(c.random.IntN(1500)) * time.Millisecond)
		c.disturb(c.leader())
	}
}

// add starts a new node, before or after it is added to the cluster.
func (c *memberChurn) add() {
	if len(c.ids) >= 5 {
		return
	}
	id := fmt.Sprintf("n%d", 4+c.did["join"])
	c.ask("join", protocol.MemberChange{Action: protocol.ActionJoin, Node: id, Address: c.address(id)})
	time.Sleep(time.Duration(c.random.IntN(1000)) * time.Millisecond)
	c.adopt(id)
	c.start(id, c.joiner(id, c.running()...))
}

func (c *memberChurn) takeAway() {
	if len(c.ids) > 3 {
		c.ask("remove", protocol.MemberChange{Action: protocol.ActionRemove, Node: string(c.any().id)})
	}
}

// disturb stops or disconnects a node for a while.
func (c *memberChurn) disturb(m *member) {
	id, wait := string(m.id), time.Duration(c.random.IntN(5000))*time.Millisecond
	if c.random.IntN(2) == 0 {
		c.did["cut"]++
		m.Replica.Links().Suspend(errors.New("the test cuts it off"))
		time.Sleep(wait)
		m.Replica.Links().Resume()
		return
	}

	c.did["kill"]++
	c.end(id)
	time.Sleep(wait)
	c.again(id)
}

// repeatRefusedJoins adds the running nodes that are not members. A join is refused while another change is under way.
func (c *memberChurn) repeatRefusedJoins(leader *member) {
	for _, id := range c.running() {
		if _, known := leader.Replica.View().Member(id); !known {
			_ = leader.change(c.t, protocol.MemberChange{Action: protocol.ActionJoin, Node: id, Address: c.address(id)})
		}
	}
}

// finish waits until the leader has nothing more to change, and stops the nodes that were removed without learning it.
func (c *memberChurn) finish() {
	c.t.Helper()
	eventually(c.t, "raft's configuration is what the state says, and all vote", func() bool {
		c.stopRemoved()
		l := c.leader()
		c.repeatRefusedJoins(l)

		wanted := 0
		for _, m := range l.Replica.View().Members() {
			if m.Removed {
				if c.nodes[m.Node] != nil {
					c.end(m.Node)
				}
				c.drop(m.Node)
				continue
			}

			wanted++
			if !l.voter(m.Node) {
				return false
			}
		}

		return wanted == len(c.ids) && len(l.Replica.Raft().GetConfiguration().Configuration().Servers) == wanted
	})
}
