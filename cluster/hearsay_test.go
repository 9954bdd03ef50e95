package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// impostor stops a node, and puts links with its certificate in its place. o says how they behave.
func (c *testCluster) impostor(id, disk string, o peer.Options) *peer.Links {
	c.t.Helper()
	clusterID := c.nodes[id].Replica.View().ClusterID()
	c.stop(id)
	o.Node, o.Disk, o.Identity, o.Dial = id, disk, c.pki.Source(id), c.network.DialContext
	o.Cluster, o.VersionMax = func() string { return clusterID }, uint8(format.Latest)
	o.Start = protocol.NodeStart{Number: 1000, Run: "impostor", Term: 1000, Last: 1 << 40}
	links, listener := peer.New(o), must(c.network.Listen(c.address(id)))
	stop := tick.Start(c.t.Context(), func(ctx context.Context) { _ = links.Serve(ctx, listener) })
	c.t.Cleanup(func() {
		_ = links.Shutdown(context.Background())
		stop()
	})
	return links
}

// TestRemovedNodeIsNeverBelieved: a removed node keeps its key and its place in the join lists. It tells a node without
// a leader that it is a member, with a new disk.
func TestRemovedNodeIsNeverBelieved(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startWithRecords()
		f.remove(f.nodes["n1"], "n2")
		lie := &protocol.NodeState{Figures: protocol.NodeFigures{Leader: "n2", Last: 1 << 40},
			Members: []protocol.NodeAddress{{Node: "n2", Address: f.address("n2"), Disk: "NEW", Voter: true}}}
		links := f.impostor("n2", "NEW", peer.Options{Member: func(*protocol.PeerHello) error { return nil },
			Handlers: map[peer.Key]func(*peer.Conn){control.LinkKey: func(c *peer.Conn) {
				control.Serve(c, nil, func(context.Context, *protocol.PeerHello, protocol.Message) protocol.Message {
					return lie
				})
			}}})

		for _, when := range []string{"after the removal", "after a restart"} {
			f.kill("n3")
			time.Sleep(10 * time.Second)
			for _, key := range []peer.Key{transport.RaftLink, propose.ForwardLink} {
				if _, err := links.Dial(t.Context(), "n1", f.address("n1"), key); refusedWith(err) == 0 {
					t.Fatalf("%s: a link of purpose %v: %v", when, key.Purpose, err)
				}
			}

			f.stop("n1")
			f.start("n1")
			f.start("n3")
			f.ready("n1", "n3")
		}
	})
}

// TestStandbyStopsNoVoter: a standby refuses every link with a reason that would end a node.
func TestStandbyStopsNoVoter(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, code := range []protocol.Code{protocol.CodeOutdated, protocol.CodeOldProgram, protocol.CodeRemoved} {
		inTestCluster(t, func(t *testing.T, f *testCluster) {
			leader, p := f.startWithRecords()
			disk := f.addStandby(leader).lock.Disk()
			f.staysStandby("n4", "at first")
			f.impostor("n4", disk, peer.Options{Member: func(*protocol.PeerHello) error {
				return &peer.RefusedError{Code: code, Text: "a lie"}
			}})
			f.stopAll()
			f.startAll()
			time.Sleep(10 * time.Second)
			f.ready(f.ids...).fill(t, p, 20, 30)
		})
	}
}

// withStandby runs a test with three voters and the standby n4. Afterwards the same node must lead the same term, and
// all must still be able to elect another one.
func withStandby(t *testing.T, test func(t *testing.T, w *watchedCluster, leader, standby *member)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		leader := w.begin()
		standby := w.addStandby(leader)
		w.staysStandby("n4", "at first")
		term := leader.Replica.Raft().CurrentTerm()
		test(t, w, leader, standby)
		time.Sleep(5 * time.Second)
		for _, id := range w.ids {
			if s := w.nodes[id].Replica.Status(); s.Leader != string(leader.id) || s.Term != term {
				t.Errorf("%s follows %q in term %d, want %s in term %d", id, s.Leader, s.Term, leader.id, term)
			}
		}

		w.kill(string(leader.id))
		w.ready(w.running()...)
	})
}

func TestStandbyLeadsNoVoter(t *testing.T) {
	suite.Need(t, suite.Check)
	withStandby(t, func(t *testing.T, w *watchedCluster, leader, standby *member) {
		h, wire := standby.header(), standby.Replica.Transport().NetworkTransport
		term := leader.Replica.Raft().CurrentTerm()
		for _, id := range w.ids {
			to, at := raft.ServerID(id), raftnode.Address(id, w.address(id))
			send := func(r raft.AppendEntriesRequest) error {
				r.RPCHeader = h
				return wire.AppendEntries(to, at, &r, new(raft.AppendEntriesResponse))
			}

			_ = send(raft.AppendEntriesRequest{LeaderCommitIndex: 1 << 60}) // a voter that believes it never votes again
			for what, err := range map[string]error{
				"a heartbeat": send(raft.AppendEntriesRequest{Term: term}),
				"a new term":  send(raft.AppendEntriesRequest{Term: term + 1, PrevLogEntry: 1, PrevLogTerm: 1}),
				"TimeoutNow":  wire.TimeoutNow(to, at, &raft.TimeoutNowRequest{RPCHeader: h}, new(raft.TimeoutNowResponse)),
				"a vote": wire.RequestVote(to, at, &raft.RequestVoteRequest{RPCHeader: h, Term: term + 9,
					LastLogIndex: 1 << 61, LastLogTerm: term + 8, LeadershipTransfer: true}, new(raft.RequestVoteResponse)),
			} {
				if err == nil {
					t.Errorf("%s takes %s from a standby", id, what)
				}
			}
		}
	})
}

func TestStandbyDeposesNoLeader(t *testing.T) {
	suite.Need(t, suite.Check)
	withStandby(t, func(t *testing.T, w *watchedCluster, leader, _ *member) {
		for _, lie := range []raft.AppendEntriesResponse{{Term: 99}, {Term: leader.Replica.Raft().CurrentTerm()}} {
			w.setDelay(func(m message) error {
				if a, ok := m.answer.(*raft.AppendEntriesResponse); ok && m.to == "n4" {
					*a = lie
				} else if m.to != "n4" && m.answer != nil {
					time.Sleep(20 * time.Millisecond) // the standby answers first
				}
				return nil
			})
			for range 20 {
				if _, err := leader.Replica.ReadIndex(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		}
		w.setDelay(nil)
	})
}

func TestStandbyForwardsOnlyData(t *testing.T) {
	suite.Need(t, suite.Check)
	withStandby(t, func(t *testing.T, w *watchedCluster, leader, standby *member) {
		p := createTopic(t, leader.Replica, "orders")
		if r, _, err := standby.Replica.SubmitAndWait(t.Context(), cluster.AuthVersion{},
			publish(p, 1, 0, smallBody(0))); err != nil || !r.Status.Done() {
			t.Errorf("a publish: %+v, %v", r, err)
		}

		for principal, allowed := range map[string]bool{"broker/n4": true, "broker/n1": false, "client/broker/n4": false} {
			c := certstate.Certificate{Principal: "spiffe://test.example/" + principal}
			renewal := state.Encode(&certstate.IssueCertificate{Certificate: c, Previous: c})
			if _, _, err := standby.Replica.SubmitAndWait(t.Context(), cluster.AuthVersion{}, renewal); (err == nil) != allowed {
				t.Errorf("the renewal of %s: %v", principal, err)
			}
		}

		if len(standby.Replica.TicketSecrets()) > 0 {
			t.Error("with a ticket key, the standby can resume a session as an admin")
		}

		policy := state.Encode(&policystate.SetPolicy{Document: []byte("bindings: []"), By: "admin"})
		_, _, err := standby.Replica.SubmitAndWait(t.Context(), cluster.AuthVersion{}, policy)
		if !errors.Is(err, cluster.ErrNotLeader) {
			t.Errorf("an honest standby must send an admin to the leader: %v", err)
		}

		victim := string(w.follower(leader).id)
		links, to := standby.Replica.Links(), string(leader.id)
		link := peer.NewLink(must(links.Dial(t.Context(), to, w.address(to), propose.ForwardLink)), peer.LinkOptions{
			FrameBytesMax: 1 << 20, OnMessage: func(uint64, protocol.Message) error { return nil }})
		defer tick.Start(t.Context(), func(ctx context.Context) { _ = link.Run(ctx) })()

		link.Notify(&protocol.Forward{Commands: [][]byte{policy, state.Encode(&memberstate.RemoveMember{Node: victim}),
			state.Encode(&memberstate.SetKafkaAddress{Node: victim, Address: "thief:9093"})}})
		answer, err := (&control.Client{Links: links}).Request(t.Context(), to, w.address(to),
			&protocol.MemberChange{Action: protocol.ActionRemove, Node: victim})
		if _, refused := answer.(*protocol.Error); !refused {
			t.Errorf("a change of members: %v, %v", answer, err)
		}

		view := leader.Replica.View()
		if m, _ := view.Member(victim); m.Removed || view.Policy().Version != 0 {
			t.Errorf("a standby has changed the members or the policy: %+v, %+v", m, view.Policy())
		}
	})
}

// TestMissedPromotion: a voter was away while another node got its vote and became leader. It follows that node once a
// voter confirms the promotion.
func TestMissedPromotion(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		away := string(f.follower(leader).id)
		f.adopt("n4")
		f.join(leader, "n4")
		f.start("n4", f.joiner("n4", string(leader.id)))
		eventually(t, "the node knows the learner", func() bool { return len(f.nodes[away].Replica.OtherNodes()) == 3 })
		f.nodes[away].Replica.Links().Suspend(errors.New("the test stops them"))
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n4"}); err != nil {
			t.Fatal(err)
		}

		f.nodes[away].Replica.Links().Resume()
		f.ready(f.ids...).fill(t, p, 20, 30)
		f.same()
	})
}

// TestFormerStandbyLeads: a voter was away while a standby was removed, joined as a voter, and became leader.
func TestFormerStandbyLeads(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		f.addStandby(leader)
		f.staysStandby("n4", "at first")
		away := f.follower(leader).Replica.Links()
		away.Suspend(errors.New("the test stops them"))
		f.remove(leader, "n4")
		f.wipe("n4")
		f.adopt("n4")
		f.start("n4", f.joiner("n4", string(leader.id)))
		f.join(leader, "n4")
		eventually(t, "n4 votes", func() bool { return leader.voter("n4") })
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n4"}); err != nil {
			t.Fatal(err)
		}

		away.Resume()
		f.ready(f.ids...).fill(t, p, 20, 30)
		f.same()
	})
}
