package cluster_test

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// joiner returns the options of a node that joins a cluster: it knows one member.
func (c *testCluster) joiner(id string, knows ...string) func(*cluster.PeerOptions) {
	return func(p *cluster.PeerOptions) {
		p.BootstrapExpect = 0
		p.Join = nil
		for _, node := range slices.Concat(knows, []string{id}) {
			p.Join = append(p.Join, cluster.Node{ID: node, Address: c.address(node)})
		}
	}
}

// change has a node change members.
func (m *member) change(t *testing.T, c protocol.MemberChange) error {
	t.Helper()
	_, err := m.Replica.ChangeMembers(t.Context(), propose.AuthVersion{}, &c)
	return err
}

func (c *testCluster) join(through *member, id string) {
	c.t.Helper()
	if err := through.change(c.t, protocol.MemberChange{Action: protocol.ActionJoin, Node: id,
		Address: c.address(id)}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) remove(through *member, id string) {
	c.t.Helper()
	if err := through.change(c.t, protocol.MemberChange{Action: protocol.ActionRemove, Node: id}); err != nil {
		c.t.Fatal(err)
	}
}

// adopt registers a node with the test helpers.
func (c *testCluster) adopt(id string) { c.ids = append(c.ids, id) }

func codeOfChange(err error) protocol.Code {
	refused, ok := errors.AsType[*cluster.ChangeError](err)
	if !ok {
		return 0
	}
	return refused.Code
}

// voter says whether raft counts a node's vote, as another node sees it.
func (m *member) voter(id string) bool {
	for _, s := range m.Replica.Raft().GetConfiguration().Configuration().Servers {
		if string(s.ID) == id {
			return s.Suffrage == raft.Voter
		}
	}
	return false
}

// eventually waits up to a minute.
func eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	poll.Until(t, what, 100*time.Millisecond, time.Minute, poll.True(is))
}

// follower is a node that does not lead.
func (c *testCluster) follower(leader *member) *member {
	for _, id := range c.running() {
		if c.nodes[id] != leader {
			return c.nodes[id]
		}
	}
	c.t.Fatal("nobody follows")
	return nil
}

// TestMembersJoin: a node gets nothing until it is added, through any member. Then it gets the log and later a vote,
// and continues when the leader dies. Adding it twice changes nothing.
func TestMembersJoin(t *testing.T) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		f.adopt("n4")
		n4 := f.start("n4", f.joiner("n4", string(f.follower(leader).id)))
		time.Sleep(30 * time.Second)
		if s := n4.Replica.Status(); s.Ready || s.Leader != "" || s.Last != 0 {
			t.Fatalf("nobody has let n4 in: %+v", s)
		}

		for range 2 {
			f.join(f.follower(leader), "n4")
		}

		f.ready(f.ids...)
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		leader.fill(t, p, 20, 40)
		f.same()
		checkMembers(t, f)
		f.kill(string(leader.id))
		f.ready(f.running()...).fill(t, p, 40, 60)
		f.same()
		n4.holds(t, p, 60)
	})
}

// TestMembersJoinLate: a node may be added before it runs. As long as it is away it has no vote, so that no majority
// needs it.
func TestMembersJoinLate(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		f.join(leader, "n4")
		time.Sleep(time.Minute)
		if leader.voter("n4") {
			t.Fatal("n4 is not there, and votes")
		}

		f.stop(string(f.follower(leader).id))
		leader.fill(t, p, 20, 40)
		f.adopt("n4")
		n4 := f.start("n4", f.joiner("n4", string(leader.id)))
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		f.same()
		n4.holds(t, p, 40)
	})
}

// TestMembersJoinByInstall: records that are no longer in the raft log arrive as segments.
func TestMembersJoinByInstall(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		for number := range uint64(2) {
			leader.pad(t, cluster.LogWindow+100)
			for _, m := range f.nodes {
				if err := m.Replica.Rotate(t.Context()); err != nil {
					t.Fatal(err)
				}
			}

			f.settle()
			for _, m := range f.nodes {
				if err := m.Log.WaitSealed(t.Context(), number+1); err != nil {
					t.Fatal(err)
				}
			}
		}

		if s := leader.Replica.Status(); s.First == 1 {
			t.Fatalf("the log still holds everything: %+v", s)
		}

		f.adopt("n4")
		n4 := f.start("n4", f.joiner("n4", string(leader.id)))
		f.join(leader, "n4")
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		if h, ok := n4.Log.Head(); !ok || !h.Installed {
			t.Errorf("n4 has no segments of others: %+v", h)
		}

		leader.fill(t, p, 20, 40)
		f.same()
		n4.holds(t, p, 40)
	})
}

// TestMembersRefused: invalid changes are refused and have no effect.
func TestMembersRefused(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		f.join(leader, "n4")
		eventually(t, "n4 is known", func() bool {
			return len(leader.Replica.Raft().GetConfiguration().Configuration().Servers) == 4
		})
		f.remove(leader, "n4")
		before := leader.Replica.View().Members()

		for name, c := range map[string]struct {
			protocol.MemberChange
			want protocol.Code
		}{
			"no port": {protocol.MemberChange{Action: protocol.ActionJoin, Node: "n5", Address: "n5"},
				protocol.CodeInvalid},
			"port 0": {protocol.MemberChange{Action: protocol.ActionJoin, Node: "n5", Address: "n5:0"},
				protocol.CodeInvalid},
			"no host": {protocol.MemberChange{Action: protocol.ActionJoin, Node: "n5", Address: ":7421"},
				protocol.CodeInvalid},
			"a member's address": {protocol.MemberChange{Action: protocol.ActionJoin, Node: "n5",
				Address: f.address("n1")}, protocol.CodeConflict},
			"replace a removed": {protocol.MemberChange{Action: protocol.ActionReplace, Node: "n4"},
				protocol.CodeNotFound},
			"replace a healthy": {protocol.MemberChange{Action: protocol.ActionReplace, Node: "n2"},
				protocol.CodeConflict},
			"moved to nowhere": {protocol.MemberChange{Action: protocol.ActionJoin,
				Node: string(f.follower(leader).id), Address: "nowhere:7421"}, protocol.CodeConflict},
			"remove a stranger": {protocol.MemberChange{Action: protocol.ActionRemove, Node: "n9"},
				protocol.CodeNotFound},
			"a stranger leads": {protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n9"},
				protocol.CodeNotFound},
			"a removed leads": {protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n4"},
				protocol.CodeNotFound},
			"no action": {protocol.MemberChange{Action: 9, Node: "n1"}, protocol.CodeUnsupported},
		} {
			for _, m := range []*member{leader, f.follower(leader)} {
				if err := m.change(t, c.MemberChange); codeOfChange(err) != c.want {
					t.Errorf("%s, by way of %s: %v, want %v", name, m.id, err, c.want)
				}
			}
		}

		after := leader.Replica.View().Members()
		if len(after) != len(before) {
			t.Errorf("members were %+v, are %+v", before, after)
		}
		f.remove(leader, "n4") // a repeat changes nothing
	})
}

// TestMembersStale: a request that was authorized under an older policy than the leader's is refused.
func TestMembersStale(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		if r, _, err := leader.Replica.ProposeAndWait(t.Context(),
			state.Encode(&policystate.SetPolicy{Document: []byte("x"), By: "test"})); err != nil ||
			!r.Status.Done() {
			t.Fatalf("%+v, %v", r, err)
		}

		for _, m := range []*member{leader, f.follower(leader)} {
			if err := m.change(t, protocol.MemberChange{Action: protocol.ActionRemove, Node: "n3"}); resultText(
				err) != "rejected: stale" {
				t.Errorf("%s: %s", m.id, resultText(err))
			}
		}
	})
}

// TestMembersTransfer: the node that is named leads; without a name another one does.
func TestMembersTransfer(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		at := 20
		for i, to := range []string{"n1", "n2", "n3", "n3", "", ""} {
			if err := f.nodes[f.ids[i%3]].change(t, protocol.MemberChange{Action: protocol.ActionTransfer,
				Node: to}); err != nil {
				t.Fatalf("to %q: %v", to, err)
			}

			next := f.ready(f.ids...)
			if to != "" && string(next.id) != to || to == "" && next == leader {
				t.Errorf("to %q: %s leads", to, next.id)
			}

			leader = next
			leader.fill(t, p, at, at+5)
			at += 5
		}

		f.same()
	})
}

// TestMembersMoved: a member that runs at another address, with its disk, is found there once the new address is
// announced.
func TestMembersMoved(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		moved := string(f.follower(leader).id)
		f.stop(moved)
		f.at = map[string]string{moved: "elsewhere:7421"}
		f.start(moved)
		f.join(leader, moved)
		f.ready(f.ids...)
		leader.fill(t, p, 20, 40)
		f.same()
		checkMembers(t, f)
		f.kill(string(leader.id))
		f.ready(f.running()...).fill(t, p, 40, 60)
		f.same()
	})
}

// gone waits until a node knows that it was removed.
func (m *member) gone(t *testing.T) {
	t.Helper()
	select {
	case <-m.Replica.Removed():
	case <-time.After(time.Minute):
		t.Fatalf("%s does not know that it was removed: %+v", m.id, m.Replica.Status())
	}
}

// TestRemovedNodeStops: a removed follower or leader notices it and stops, and no node starts on its folder. The others
// continue in the same term, or in the next one if the leader was removed.
//
// Catalogue: R-07.
func TestRemovedNodeStops(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, who := range []string{"follower", "leader"} {
		t.Run(who, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				leader, p := f.startWithRecords()
				gone := leader
				if who == "follower" {
					gone = f.follower(leader)
				}

				term := leader.Replica.Raft().CurrentTerm()
				f.remove(f.follower(gone), string(gone.id))
				gone.gone(t)
				f.stop(string(gone.id))
				if _, err := f.open(string(gone.id)); !errors.Is(err, datadir.ErrRemoved) {
					t.Errorf("started again: %v", err)
				}

				leader = f.ready(f.running()...)
				leader.fill(t, p, 20, 40)
				if now := leader.Replica.Raft().CurrentTerm(); who == "follower" && now != term {
					t.Errorf("the term was %d, is %d", term, now)
				}

				f.same()
				for _, m := range f.nodes {
					if m.voter(string(gone.id)) {
						t.Errorf("%s counts the vote of a removed node", m.id)
					}
				}
			})
		})
	}
}

// A new cluster takes a moment to register its nodes' disks, and a removal can come first.
func TestNodeRemovedFromANewClusterStops(t *testing.T) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		leader := f.ready(f.ids...)
		gone := f.follower(leader)
		if m, _ := leader.Replica.View().Member(string(gone.id)); m.Disk != "" {
			t.Fatal("the disk is registered already, so the test misses its case")
		}

		f.remove(leader, string(gone.id))
		gone.gone(t)
	})
}

// TestNodeRemovedWhileDownIsRefused: a node that was away when it was removed, and comes back with its old disk, is
// refused, learns why, and disturbs nobody, not even when it asks for votes.
//
// Catalogue: R-07.
func TestNodeRemovedWhileDownIsRefused(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		gone := string(f.follower(leader).id)
		f.stop(gone)
		f.remove(leader, gone)
		leader.fill(t, p, 20, 40)
		term := leader.Replica.Raft().CurrentTerm()
		again := f.start(gone)
		time.Sleep(30 * time.Second)
		if s := again.Replica.Status(); s.Ready || s.Leader != "" ||
			again.Replica.Raft().AppliedIndex() >= leader.Replica.Raft().LastIndex() {
			t.Errorf("the removed node: %+v", s)
		}

		if now := leader.Replica.Raft().CurrentTerm(); now != term || !leader.leads() {
			t.Errorf("the term was %d, is %d", term, now)
		}

		key := peer.Key{Group: peer.GroupName, Purpose: protocol.PeerRaft}
		_, err := again.Replica.Links().Dial(t.Context(), string(leader.id), f.address(string(leader.id)), key)
		if refusedWith(err) != protocol.CodeRemoved {
			t.Errorf("the removed node dials: %v", err)
		}

		_, err = leader.Replica.Links().Dial(t.Context(), gone, f.address(gone), key)
		if refusedWith(err) != protocol.CodeRemoved {
			t.Errorf("the leader dials the removed node: %v", err)
		}
		again.gone(t)
	})
}

// TestNodeLearnsItsRemovalFromRefusals: a node has its tombstone but never gets the new configuration. It learns of its
// removal when the others refuse it.
//
// Catalogue: R-07.
func TestNodeLearnsItsRemovalFromRefusals(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		gone := f.follower(leader)
		hold := leader.Replica.HoldChanges()
		if r, _, err := leader.Replica.ProposeAndWait(t.Context(),
			state.Encode(&memberstate.RemoveMember{Node: string(gone.id)})); err != nil || !r.Status.Done() {
			t.Fatalf("%+v, %v", r, err)
		}

		time.Sleep(5 * time.Second)
		gone.Replica.Links().Suspend(errors.New("the test cut it off"))
		hold()
		time.Sleep(10 * time.Second)
		if m, _ := gone.Replica.View().Member(string(gone.id)); !m.Removed || !gone.voter(string(gone.id)) ||
			leader.voter(string(gone.id)) {
			t.Fatal("it is to know the tombstone, and not the configuration")
		}

		gone.Replica.Links().Resume()
		gone.gone(t)
		f.stop(string(gone.id))
		f.ready(f.running()...).fill(t, p, 20, 40)
	})
}

// TestMembersRemoveStops: a removal that would stop the cluster is refused. If it is forced, the cluster stops until
// the absent node returns, and loses nothing.
func TestMembersRemoveStops(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		away := string(f.follower(leader).id)
		f.stop(away)
		here := f.follower(leader)
		for _, id := range []string{string(here.id), string(leader.id)} {
			if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionRemove, Node: id}); codeOfChange(
				err) != protocol.CodeConflict || !strings.Contains(err.Error(), "would stop") {
				t.Fatalf("remove %s while %s is away: %v", id, away, err)
			}
		}

		leader.fill(t, p, 20, 40)
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionRemove, Node: string(here.id),
			Force: true}); err != nil {
			t.Fatal(err)
		}

		here.gone(t)
		f.stop(string(here.id))
		time.Sleep(30 * time.Second)
		if leader.Replica.Raft().State() == raft.Leader {
			t.Error("one of two leads alone")
		}

		f.start(away)
		leader = f.ready(f.running()...)
		leader.fill(t, p, 40, 60)
		f.same()
		f.remove(leader, away) // now it is there, and one is a majority of one
		f.stop(away)
		f.ready(f.running()...).fill(t, p, 60, 80)
	})
}

// TestRemovedHearsItFromOne: a node knows its tombstone, but misses the configuration without it. The one node that it
// can still reach is enough.
func TestRemovedHearsItFromOne(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		id := string(f.follower(leader).id)
		f.stop(id)
		gone := f.start(id, func(p *cluster.PeerOptions) {
			p.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if address != f.address(string(leader.id)) {
					return nil, errors.New("no route")
				}
				return f.network.DialContext(ctx, network, address)
			}
		})

		f.settle()
		release := leader.Replica.HoldChanges()
		if r, _, err := leader.Replica.ProposeAndWait(t.Context(),
			state.Encode(&memberstate.RemoveMember{Node: id})); err != nil || !r.Status.Done() {
			t.Fatalf("%+v, %v", r, err)
		}

		time.Sleep(time.Second)
		gone.Replica.Links().Suspend(errors.New("the test cuts it off"))
		release()
		eventually(t, "it is removed", func() bool { return !leader.voter(id) })
		time.Sleep(time.Second)
		gone.Replica.Links().Resume()
		gone.gone(t)
	})
}

// TestMembersRemoveHalf: the leader dies after the tombstone was written and before raft's configuration has changed.
// The next one continues where it ended.
func TestMembersRemoveHalf(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.ids = []string{"n1", "n2", "n3", "n4", "n5"}
		leader, p := f.startWithRecords()
		gone := f.follower(leader)
		hold := leader.Replica.HoldChanges()
		if r, _, err := leader.Replica.ProposeAndWait(t.Context(),
			state.Encode(&memberstate.RemoveMember{Node: string(gone.id)})); err != nil || !r.Status.Done() {
			t.Fatalf("%+v, %v", r, err)
		}

		time.Sleep(5 * time.Second)
		if !leader.voter(string(gone.id)) || !gone.Replica.Status().Ready || gone.Replica.Status().Leader == "" {
			t.Fatal("it is to be shown that a tombstone alone changes nothing")
		}

		f.nodes[string(leader.id)].Replica.Links().Suspend(errors.New("the test killed it"))
		hold()
		f.stop(string(leader.id))
		gone.gone(t)
		f.stop(string(gone.id))
		f.ready(f.running()...).fill(t, p, 20, 40)
		f.same()
	})
}

// TestMembersLostDisk: a node that lost its disk is removed, and comes back under a new id.
func TestMembersLostDisk(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		lost := string(f.follower(leader).id)
		f.stop(lost)
		if err := os.RemoveAll(f.dir(lost)); err != nil {
			t.Fatal(err)
		}

		leader.fill(t, p, 20, 40)
		f.remove(leader, lost)
		f.adopt("n4")
		f.at = map[string]string{"n4": f.address(lost)} // the same machine
		n4 := f.start("n4", f.joiner("n4", string(leader.id)))
		f.join(leader, "n4")
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		leader.fill(t, p, 40, 60)
		f.same()
		n4.holds(t, p, 60)
	})
}

// TestMembersReplaced: a node that was away while all the others were replaced finds its way back by a join list that
// names one of the new ones.
func TestMembersReplaced(t *testing.T) {
	suite.Need(t, suite.Full, "R-04")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		away := f.follower(leader)
		f.stop(string(away.id))
		old := f.running()
		for _, id := range []string{"n4", "n5"} {
			f.adopt(id)
			f.start(id, f.joiner(id, string(leader.id)))
			f.join(leader, id)
			eventually(t, id+" votes", func() bool { return leader.voter(id) })
		}

		for _, id := range old {
			f.remove(f.nodes["n5"], id)
			f.nodes[id].gone(t)
			f.stop(id)
		}

		leader = f.ready("n4", "n5")
		leader.fill(t, p, 20, 40)
		again := f.start(string(away.id), f.joiner(string(away.id), "n4"))
		f.ready(f.running()...)
		f.same()
		again.holds(t, p, 40)
		f.kill(string(f.ready("n4", "n5").id))
		f.ready(f.running()...).fill(t, p, 40, 60) // it votes
	})
}

// TestMembersStatus: any node reports all members; one that does not answer is not waited for, and a minority shows
// what it knows.
func TestMembersStatus(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		f.join(leader, "n4")
		f.join(leader, "n5")
		eventually(t, "two more are known",
			func() bool { return len(leader.Replica.Raft().GetConfiguration().Configuration().Servers) == 5 })
		f.remove(leader, "n5")
		leader.fill(t, p, 20, 30)
		f.settle()

		for _, id := range f.ids {
			c := f.nodes[id].Replica.Members(t.Context())
			if c.Node != id || c.Leader != string(leader.id) || c.ID == "" || len(c.Members) != 4 || len(c.Removed) != 1 {
				t.Fatalf("%s: %+v", id, c)
			}

			for _, m := range c.Members[:3] {
				role := protocol.MemberFollower
				if m.ID == c.Leader {
					role = protocol.MemberLeader
				}

				n := &m.NodeFigures
				if m.Role != role || !m.Voter || m.Error != "" || n.Leader != c.Leader || n.Term == 0 ||
					n.Applied == 0 || n.Last < n.Applied || n.Lag > 1 || n.ContactMs < 0 || n.ContactMs > 1000 ||
					n.Version != "test" || n.PID != 7 || n.CertUntil.IsZero() || n.DiskFree == 0 ||
					n.DiskTotal < n.DiskFree || m.Peer != f.address(m.ID) || m.Client == "" || m.Disk == "" {
					t.Errorf("%s on %s: %+v", id, m.ID, m)
				}
			}

			if m := c.Members[3]; m.ID != "n4" || m.Role != protocol.MemberLearner || m.Voter || m.Error == "" {
				t.Errorf("%s on a node that is not there: %+v", id, m)
			}
			if m := c.Removed[0]; m.ID != "n5" || m.Removed.IsZero() {
				t.Errorf("%s on a removed node: %+v", id, m)
			}
		}

		left := f.follower(leader)
		for _, id := range f.running() {
			if f.nodes[id] != left {
				f.kill(id)
			}
		}

		time.Sleep(15 * time.Second)
		start := time.Now()
		c := left.Replica.Members(t.Context())
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("took %v", took)
		}
		if c.Leader != "" || len(c.Members) != 4 {
			t.Errorf("alone: %+v", c)
		}

		for _, m := range c.Members[:3] {
			if (m.Error == "") != (m.ID == string(left.id)) {
				t.Errorf("alone, of %s: %+v", m.ID, m)
			}
		}
	})
}

// TestMembersAlone: a single node lists itself, and nothing can join it.
func TestMembersAlone(t *testing.T) {
	suite.StartsNode(t)
	dir := t.TempDir()
	log, err := storage.Open(storage.Options{Dir: dir + "/storage"})
	if err != nil {
		t.Fatal(err)
	}

	g, err := cluster.Open(t.Context(), cluster.Options{Dir: dir, NodeID: "n1", Log: log})
	if err != nil {
		t.Fatal(err)
	}

	m := &member{Replica: g, Log: log}
	m.stop = m.run()
	if err := g.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	c := g.Members(t.Context())
	if len(c.Members) != 1 || c.Leader != "n1" || c.Members[0].Role != protocol.MemberLeader || !c.Members[0].Voter ||
		c.Members[0].Applied == 0 {
		t.Errorf("%+v", c)
	}

	for _, a := range []protocol.MemberAction{protocol.ActionJoin, protocol.ActionRemove, protocol.ActionTransfer} {
		if err := m.change(t, protocol.MemberChange{Action: a, Node: "n1", Address: "h:1"}); codeOfChange(
			err) != protocol.CodeInvalid {
			t.Errorf("action %d: %v", a, err)
		}
	}

	if err := m.stop(); err != nil {
		t.Error(err)
	}
}
