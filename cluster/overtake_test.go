package cluster_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var overtakeSeeds = flag.Int("overtake.seeds", 0, "how many seeds TestMessagesOvertake plays; 0 = as the suite says")

var (
	fiveVoters = []string{"n1", "n2", "n3", "n5", "n6"} // n4 is the standby
	errLost    = errors.New("the test has lost the message")
)

// TestMessagesOvertake delays and loses single messages among five or three voters and a standby, while
// leadership moves, nodes crash and disks are slow. Raft's invariants hold throughout, and
// nothing acknowledged is lost.
func TestMessagesOvertake(t *testing.T) {
	suite.Need(t, suite.Check)
	first, seeds := suite.Seed(t), suite.Pick(1, 25, 2000)
	if suite.RaceDetector() {
		seeds = max(seeds/5, 1)
	}
	if *overtakeSeeds > 0 {
		seeds = *overtakeSeeds
	}

	for seed := first; seed-first < uint64(seeds) && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &overtakeRun{watchedCluster: newWatchedCluster(t, slices.Clip(fiveVoters[:5-seed%2*2])...),
					random: rand.New(rand.NewPCG(seed, 0))}
				r.noExtender = seed%3 != 0
				r.play()
			})
		})
	}
}

// shortestSilence is how long a leader must be silent before a follower can campaign.
var shortestSilence = leadership.TimeoutsOf(cluster.ElectionDefault).Early

// overtakeRun is the run of one seed.
type overtakeRun struct {
	*watchedCluster
	random    *rand.Rand // Owned by the test's goroutine.
	transfers sync.WaitGroup
}

func (r *overtakeRun) play() {
	r.log = slog.New(slog.DiscardHandler)
	r.network.RoundTrip = []time.Duration{0, 0, 10 * time.Millisecond}[r.random.IntN(3)] // far nodes get pipelines
	leader := r.begin()
	if err := r.makeStandby(leader, "n4"); err != nil {
		r.t.Fatal(err)
	}

	r.start("n4", r.joiner("n4", "n1"))
	p := createTopic(r.t, leader.Replica, "orders")
	acknowledged := 0
	stop := tick.Start(r.t.Context(), func(ctx context.Context) { acknowledged = r.publishUntil(ctx, p) })
	for range 8 {
		r.round()
	}

	r.setDelay(nil)
	r.transfers.Wait()
	stop()
	time.Sleep(6 * cluster.ElectionDefault) // Sender and receiver may each delay a message for half of this.

	r.adopt("n4")
	r.same()
	for _, m := range r.nodes {
		if next := m.Replica.View().NextOffset(p); int(next) < acknowledged {
			r.t.Errorf("%s has %d records, and %d were acknowledged", m.id, next, acknowledged)
		}
	}
}

// publishUntil proposes the next record on every node that believes to lead, and returns how many were acknowledged.
func (r *overtakeRun) publishUntil(ctx context.Context, p topic.PartitionID) int {
	next := 0 // Guarded by r.mu.
	for range tick.Every(ctx, 300*time.Millisecond) {
		r.mu.Lock()
		var leaders []*cluster.Replica
		for _, g := range r.replicas {
			if g.IsLeader() {
				leaders = append(leaders, g)
			}
		}

		i := next
		r.mu.Unlock()

		for _, g := range leaders {
			g.Propose(publish(p, 1, uint64(i), smallBody(i)), func(result apply.Result, _ uint64, err error) {
				r.mu.Lock()
				defer r.mu.Unlock()
				if err == nil && result.Status.Done() {
					next = max(next, i+1)
				}
			})
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return next
}

// messageClass is the requests of one kind, or their answers, that arrive at a node or leave it.
type messageClass struct {
	node             string
	kind             messageKind
	arriving, answer bool
}

// slowClasses draws the delays for the messages of some nodes. Requests and answers that go the same way mostly share
// their fate.
func (r *overtakeRun) slowClasses(nodes []string) map[messageClass]time.Duration {
	slow := map[messageClass]time.Duration{}
	draw := func(kind messageKind, arriving bool) time.Duration {
		chance := 0.2
		if arriving && kind != heartbeats && kind != timeoutNow { // if these are late, too, the node is just cut off
			chance = 0.7
		}
		if r.random.Float64() >= chance {
			return 0
		}
		return r.upTo(cluster.ElectionDefault*3/2) + r.upTo(cluster.ElectionDefault*3/2)
	}

	for _, node := range nodes {
		for _, kind := range messageKinds {
			for _, arriving := range []bool{true, false} {
				requests := draw(kind, arriving)
				answers := requests
				if r.random.IntN(4) == 0 {
					answers = draw(kind, arriving)
				}
				slow[messageClass{node, kind, arriving, false}] = requests
				slow[messageClass{node, kind, arriving, true}] = answers
			}
		}
	}

	maps.DeleteFunc(slow, func(_ messageClass, d time.Duration) bool { return d == 0 })
	return slow
}

// congest delays the votes and entries that arrive at a node alike, and lets its elections wait for them. Independent
// draws rarely give that order.
func (r *overtakeRun) congest(node string) map[messageClass]time.Duration {
	delay := 2*cluster.ElectionDefault + r.upTo(cluster.ElectionDefault)
	r.nodes[node].awaitVotesFor(r.t, delay)

	slow := map[messageClass]time.Duration{}
	for _, kind := range []messageKind{entries, preVotes, votes} {
		slow[messageClass{node, kind, true, false}] = delay
		slow[messageClass{node, kind, true, true}] = delay
	}
	return slow
}

// round makes some messages of up to three nodes slow, and then causes trouble.
func (r *overtakeRun) round() {
	pick := func() string { return r.ids[r.random.IntN(len(r.ids))] }
	order := slices.Clone(r.ids)
	r.random.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	if r.random.IntN(4) > 0 { // most rounds begin in peace, and with a follower
		r.setDelay(nil)
		if string(r.ready(r.ids...).id) == order[0] {
			slices.Reverse(order)
		}
	}

	victim := order[0]
	slow := r.slowClasses([]string{victim, "n4", pick()}[:1+r.random.IntN(3)])
	if r.random.IntN(3) == 0 {
		slow = r.congest(victim)
	}

	r.note("slow: %v", slow)
	voters := len(r.ids) // a message can outlast the rounds
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(r.random.Uint64(), 1)) // Guarded by mu.

	r.setDelay(func(m message) error {
		answer := m.answer != nil
		wait := slow[messageClass{m.from, m.kind, answer, answer}] + slow[messageClass{m.to, m.kind, !answer, answer}]

		mu.Lock()
		part, lost := 0.5+random.Float64()/2, wait > 0 && random.IntN(20) == 0
		if m.kind == votes && answer && random.IntN(voters) > 2 { // so that elections wait for their last vote
			part = 0
		}
		mu.Unlock()

		time.Sleep(time.Duration(part * float64(wait)))
		if lost {
			return errLost
		}
		return nil
	})

	switch other := pick(); r.random.IntN(6) {
	case 0:
		r.note("%s crashes", other)
		r.kill(other)
		defer r.start(other)
	case 1:
		r.note("the disk of %s is slow", other)
		r.setSlowDisk(other, r.upTo(2*time.Second))
		defer r.setSlowDisk(other, 0)
	}

	for _, to := range order[:3] {
		r.campaign(to)
		time.Sleep(shortestSilence + r.upTo(cluster.ElectionDefault/8))
	}
	time.Sleep(r.upTo(2 * time.Second))
}

func (r *overtakeRun) upTo(d time.Duration) time.Duration {
	return time.Duration(r.random.Int64N(int64(d)))
}

// campaign makes a node a candidate by a transfer. Without a leader, the node gives up waiting for one.
func (r *overtakeRun) campaign(id string) {
	for _, m := range r.nodes {
		if !m.Replica.IsLeader() || string(m.id) == id {
			continue
		}

		r.note("%s transfers to %s", m.id, id)
		if r.random.IntN(4) == 0 {
			r.transfers.Go(func() { _ = m.change(r.t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: id}) })
			return
		}

		address := raftnode.Address(id, r.address(id)) // only the last step, so that the node may lack entries
		r.transfers.Go(func() {
			_ = m.Replica.Transport().TimeoutNow(raft.ServerID(id), address,
				&raft.TimeoutNowRequest{RPCHeader: m.header()}, new(raft.TimeoutNowResponse))
		})
		return
	}
	if m := r.nodes[id]; m != nil {
		m.hurry(r.t)
	}
}

// header is that of the node's requests.
func (m *member) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(m.id),
		Addr: []byte(raftnode.Address(string(m.id), string(m.id)+":7421"))}
}

// transferTo begins a transfer of leadership without any check, and does not wait for it.
func (m *member) transferTo(id string) {
	servers := m.Replica.Raft().GetConfiguration().Configuration().Servers
	s := servers[slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })]
	m.Replica.Raft().LeadershipTransferToServer(s.ID, s.Address)
}

// hurry makes a follower check at once, with the shortest timeout that raft allows, whether the leader is silent.
func (m *member) hurry(t *testing.T) {
	r := m.Replica.Raft()
	usual := r.ReloadableConfig()
	short := usual
	short.HeartbeatTimeout = shortestSilence
	if err := r.ReloadConfig(short); err != nil {
		t.Error(err)
	}

	synctest.Wait()
	_ = r.ReloadConfig(usual)
}

// awaitVotesFor sets the timeout of the node's elections.
func (m *member) awaitVotesFor(t *testing.T, timeout time.Duration) {
	c := m.Replica.Raft().ReloadableConfig()
	c.ElectionTimeout = timeout
	if err := m.Replica.Raft().ReloadConfig(c); err != nil {
		t.Fatal(err)
	}
}

// others returns the two nodes of three that do not lead.
func (w *watchedCluster) others(leader *member) (a, b *member) {
	ids := slices.DeleteFunc(slices.Clone(w.ids), func(id string) bool { return id == string(leader.id) })
	return w.nodes[ids[0]], w.nodes[ids[1]]
}

// TestLateVoteElectsNobody is hashicorp/raft#695: A's votes are late, B wins the next term, and one of its heartbeats
// reaches A before them.
func TestLateVoteElectsNobody(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		w.noExtender = true
		old := w.begin()
		a, b := w.others(old)
		term, release := old.Replica.Raft().CurrentTerm()+1, make(chan struct{})
		a.awaitVotesFor(t, time.Minute)

		w.setDelay(func(m message) error {
			if m.from == string(a.id) && m.kind == votes && m.answer != nil ||
				m.to == string(a.id) && m.term > term && m.kind != heartbeats {
				<-release
			}
			if m.to == string(a.id) && m.term > term && m.kind != heartbeats {
				time.Sleep(time.Second) // the votes come first
			}
			return nil
		})

		old.transferTo(string(a.id))
		eventually(t, "A hears of a later leader", func() bool {
			return a.Replica.Raft().CurrentTerm() > term && (old.Replica.IsLeader() || b.Replica.IsLeader())
		})
		close(release)
		time.Sleep(2 * time.Second)
		w.setDelay(nil)
		w.same()
	})
}

// TestSlowFollowersCauseNoElection: heartbeats do not wait for a follower's disk, so it does not look far away either.
func TestSlowFollowersCauseNoElection(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		w.network.RoundTrip = 10 * time.Millisecond
		leader := w.begin()
		p := createTopic(t, leader.Replica, "orders")
		time.Sleep(2 * time.Second)
		term, distance := leader.Replica.Raft().CurrentTerm(), leader.Replica.Transport().Progress().Distance()
		a, b := w.others(leader)
		w.setSlowDisk(string(a.id), 2*time.Second)
		w.setSlowDisk(string(b.id), 2*time.Second)
		leader.fill(t, p, 0, 10)
		got := leader.Replica.Transport().Progress().Distance()
		if now := leader.Replica.Raft().CurrentTerm(); now != term || got != distance || got == 0 {
			t.Errorf("term %d and a distance of %v, were %d and %v", now, got, term, distance)
		}
	})
}

// TestFollowerCommitsOnlyWhatMatches: a request vouches for the log only up to its own end. The later entries of a
// follower may be from a leader that was deposed.
func TestFollowerCommitsOnlyWhatMatches(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, fiveVoters...)
		leader := w.begin()
		p := createTopic(t, leader.Replica, "orders")
		w.same()
		follower, last := w.follower(leader), leader.Replica.Raft().LastIndex()

		w.setDelay(func(m message) error {
			if m.kind == entries && m.to != string(follower.id) {
				return errLost
			}

			if r, ok := m.request.(*raft.AppendEntriesRequest); ok && m.kind == entries && m.answer == nil &&
				r.PrevLogEntry > last { // as from a sender that has slept through an election
				r.PrevLogEntry = last
				r.Entries = nil
				r.LeaderCommitIndex = last + 1
			}
			return nil
		})

		leader.Replica.Propose(publish(p, 1, 0, smallBody(0)), func(apply.Result, uint64, error) {})
		time.Sleep(time.Second)
		if has := follower.Replica.Raft().LastIndex(); has <= last || follower.Replica.View().NextOffset(p) != 0 {
			t.Errorf("the follower has entries up to %d, and has applied %d; only %d are committed", has,
				follower.Replica.View().Applied(), last)
		}
	})
}

// TestDeposedLeaderSendsNothing: raft's senders outlive their term, and then read the log of the next leader.
func TestDeposedLeaderSendsNothing(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		old := w.begin()
		a, b := w.others(old)
		term := old.Replica.Raft().CurrentTerm()
		w.setDelay(func(m message) error {
			if m.from != string(old.id) || m.to != string(b.id) || m.kind != entries {
				return nil
			}
			if now := old.Replica.Raft().CurrentTerm(); m.term == term && now > term {
				t.Errorf("in term %d it sends %+v", now, m.request)
			}
			return errLost // so that the sender waits longer and longer
		})

		time.Sleep(10 * time.Second)
		w.lead(string(a.id))
		time.Sleep(20 * time.Second)
	})
}

// TestStuckTransferEndsTheNode is hashicorp/raft#696: a transfer waits for ever for a sender that has ended, and raft
// then refuses every entry whenever this node leads.
func TestStuckTransferEndsTheNode(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	defer func() { // raft's goroutines of that transfer never end
		if p := recover(); !strings.Contains(fmt.Sprint(p), "blocked goroutines remain") {
			t.Errorf("no transfer was stuck: %v", p)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		failed := make(chan error, 1)
		w.failed = func(_ string, err error) { failed <- err }
		old := w.begin()
		a, b := w.others(old)
		release := make(chan struct{})

		w.setDelay(func(m message) error {
			if m.from == string(old.id) && m.to == string(b.id) && m.kind == entries {
				<-release
			}
			return nil
		})

		time.Sleep(time.Second)
		createTopic(t, old.Replica, "orders")
		for range 2 { // the first one fills the queue of the sender to B
			old.transferTo(string(b.id))
			time.Sleep(2 * cluster.ElectionDefault)
		}

		old.Replica.Links().Suspend(errors.New("the test stops them"))
		w.ready(string(a.id), string(b.id))
		old.Replica.Links().Resume()
		time.Sleep(time.Second)
		close(release) // the sender learns of the new term, and ends
		time.Sleep(15 * time.Second)
		w.ready(string(a.id), string(b.id)).transferTo(string(old.id))

		select {
		case err := <-failed:
			if !strings.Contains(err.Error(), "start the node again") {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Errorf("the node goes on: %v", old.Replica.Raft().Barrier(0).Error())
		}
	})
}
