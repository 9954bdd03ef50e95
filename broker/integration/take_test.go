package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const takeAckWait = 30 * time.Second

// taker uses a group and the topic of the same name. Each request has a connection of its own.
type taker struct {
	t           *testing.T
	node        *brokertest.Node
	name, group string
}

func (t taker) as(name string) taker        { t.name = name; return t }
func (t taker) on(n *brokertest.Node) taker { t.node = n; return t }

func (t taker) request(m protocol.Message) protocol.Message {
	r := t.node.Dial(t.t, t.name)
	defer r.Close()
	return r.Request(m)
}

func (t taker) must(m protocol.Message) protocol.Message {
	t.t.Helper()
	answer := t.request(m)
	if brokertest.Code(answer) != 0 {
		t.t.Fatalf("%s: %v: %+v", t.group, m.Kind(), answer)
	}
	return answer
}

// create makes the topic, with two partitions, and the group.
func (t taker) create(spec protocol.GroupSpec) {
	spec.Topics = []string{t.group}
	spec.AckWait = takeAckWait
	spec.Backoff = []time.Duration{0}
	t.must(&protocol.TopicCreate{Name: t.group, Spec: protocol.TopicSpec{Partitions: 2}})
	t.must(&protocol.GroupCreate{Name: t.group, Spec: spec, Start: protocol.StartEarliest})
}

// publish sends one batch. The key of a record is the first letter of its body.
func (t taker) publish(partition uint32, bodies ...string) {
	b := protocol.PublishBatch{Topic: t.group, Partition: partition, Count: uint32(len(bodies))}
	for _, body := range bodies {
		b.Records = batch.AppendRecord(b.Records, &batch.Record{Key: []byte(body[:1]), Body: []byte(body)})
	}
	t.must(&protocol.Publish{Producer: groupstate.HolderOf(bodies[0]), Batches: []protocol.PublishBatch{b}})
}

// take returns leases, and their records as "body/attempt" with at most two letters of the body.
func (t taker) take(most uint32, wait time.Duration) (leases []protocol.TakeSettlement, records []string) {
	t.t.Helper()
	m := t.must(&protocol.Take{Group: t.group, Max: most, WaitMs: uint64(wait.Milliseconds())}).(*protocol.Taken)
	for _, p := range m.Runs {
		var r batch.Record
		for all, at := batch.Records(p.Records), p.Offset; all.Next(&r); at++ {
			records = append(records, fmt.Sprintf("%.2s/%d", r.Body, p.Attempt))
			leases = append(leases, protocol.TakeSettlement{GroupID: m.GroupID, Resets: m.Resets,
				Settlement: protocol.Settlement{ID: p.ID, Offset: at, Count: 1, Attempt: p.Attempt}})
		}
	}
	return leases, records
}

func (t taker) expect(most uint32, want ...string) []protocol.TakeSettlement {
	t.t.Helper()
	leases, got := t.take(most, 0)
	if !slices.Equal(got, want) {
		t.t.Fatalf("%s: took %v, want %v", t.group, got, want)
	}
	return leases
}

func (t taker) settle(op uint8, l protocol.TakeSettlement, want protocol.Code) {
	t.t.Helper()
	l.Settlement.Op = op
	m := t.must(&protocol.TakeSettle{Group: t.group, Items: []protocol.TakeSettlement{l}}).(*protocol.TakeSettled)
	if got := append(m.Errors, protocol.Error{})[0]; got.Code != want {
		t.t.Fatalf("%s: %s settles %+v: %+v, want %v", t.group, t.name, l, got, want)
	}
}

func TestTake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := inBubble(t, func(*session.Limits) {})
		for i, test := range []func(taker){takeUntilDead, takeWaits, takeFromEachPartition, takeLargeRecords,
			takeUntilParkedLimit, takeAndForge, takeAndLoseRight} {
			test(taker{t, n, "user", fmt.Sprint("g", i)})
		}
	})
}

func takeUntilDead(k taker) {
	k.must(&protocol.TopicCreate{Name: "dead"})
	k.create(protocol.GroupSpec{MaxDeliver: 3, DeadLetter: "dead"})
	k.publish(0, "a", "b", "c")
	first := k.expect(3, "a/1", "b/1", "c/1")
	k.settle(protocol.SettleAck, first[0], 0)
	k.settle(protocol.SettleAck, first[0], 0)
	k.settle(protocol.SettleNack, first[0], 0) // the first settlement counts
	k.settle(protocol.SettleTerm, first[1], 0)
	time.Sleep(takeAckWait - time.Second)
	k.settle(protocol.SettleExtend, first[2], 0)
	time.Sleep(takeAckWait - time.Second)
	k.expect(3)
	time.Sleep(2 * time.Second)
	second := k.expect(3, "c/2")[0]
	k.settle(protocol.SettleAck, first[2], protocol.CodeConflict)
	second.Settlement.HasDelay, second.Settlement.DelayMs = true, 5_000
	k.settle(protocol.SettleNack, second, 0)
	k.expect(3)
	time.Sleep(6 * time.Second)
	k.expect(3, "c/3")
	time.Sleep(takeAckWait + time.Second) // the lease expires although the group has no member
	k.group = "dead"
	k.must(&protocol.GroupCreate{Name: "dead", Spec: protocol.GroupSpec{Topics: []string{"dead"}},
		Start: protocol.StartEarliest})
	k.expect(3, "b/1", "c/1")
}

func takeWaits(k taker) {
	k.create(protocol.GroupSpec{})
	began := time.Now()
	if _, got := k.take(1, 3*time.Second); got != nil || time.Since(began).Round(time.Second) != 3*time.Second {
		k.t.Fatalf("took %v after %v", got, time.Since(began))
	}

	cancelled, waiting := k.node.Dial(k.t, k.name), k.node.Dial(k.t, k.name)
	cancelled.Send(&protocol.Take{Sub: 1, Group: k.group, Max: 5, WaitMs: 60_000})
	cancelled.Request(&protocol.Unsubscribe{Sub: 1})
	k.publish(0, "a")
	k.expect(5, "a/1")
	waiting.Send(&protocol.Take{Sub: 1, Group: k.group, Max: 5, WaitMs: 60_000})
	time.Sleep(time.Second)
	k.publish(0, "b")
	if m, ok := waiting.Receive().(*protocol.Taken); !ok || len(m.Runs) != 1 || time.Since(began) > 5*time.Second {
		k.t.Fatalf("took %+v after %v", m, time.Since(began))
	}
}

func takeFromEachPartition(k taker) {
	k.create(protocol.GroupSpec{})
	k.publish(0, "a", "b")
	k.publish(1, "c")
	for _, want := range []string{"a/1", "c/1", "b/1"} {
		k.settle(protocol.SettleAck, k.expect(1, want)[0], 0)
		synctest.Wait()
	}
}

// A record that does not fit into the answer does not count as delivered.
func takeLargeRecords(k taker) {
	k.create(protocol.GroupSpec{})
	k.publish(0, strings.Repeat("a", 600<<10))
	k.publish(0, strings.Repeat("b", 600<<10), "c")
	k.expect(3, "aa/1")
	k.expect(3, "bb/1", "c/1")
}

// A limit that refuses one settlement does not hide that the others are done.
func takeUntilParkedLimit(k taker) {
	const parkedMax = 10_000
	k.create(protocol.GroupSpec{})
	k.publish(0, slices.Repeat([]string{"a"}, parkedMax+1)...)
	reject := func(most uint32) []protocol.Error {
		leases, _ := k.take(most, 0)
		for i := range leases {
			leases[i].Settlement.Op = protocol.SettleTerm
		}
		return k.must(&protocol.TakeSettle{Group: k.group, Items: leases}).(*protocol.TakeSettled).Errors
	}

	errs := reject(1)
	for range parkedMax / protocol.TakeMax {
		errs = append(errs, reject(protocol.TakeMax)...)
	}

	if len(errs) != 1 || errs[0].Code != protocol.CodeLimit || errs[0].Part != protocol.TakeMax-1 {
		k.t.Fatalf("%d errors: %+v", len(errs), errs[:min(len(errs), 3)])
	}
}

func takeAndLoseRight(k taker) {
	k.as("admin").create(protocol.GroupSpec{})
	waiting := k.node.Dial(k.t, k.name)
	waiting.Send(&protocol.Take{Group: k.group, Max: 1, WaitMs: 60_000})
	time.Sleep(time.Second)
	k.node.SetPolicy(k.t, brokertest.PolicyFor("user", "publish", `">"`))
	k.publish(0, "a")
	if m := waiting.Receive(); brokertest.Code(m) != protocol.CodeDenied {
		k.t.Fatalf("without the right: %+v", m)
	}
}

func takeAndForge(k taker) {
	k.create(protocol.GroupSpec{})
	k.publish(0, "a", "b")
	mine := k.expect(1, "a/1")[0]
	forged := slices.Repeat([]protocol.TakeSettlement{mine}, 6)
	forged[0].GroupID++
	forged[1].Resets++
	forged[2].Settlement.ID += 100
	forged[3].Settlement.Offset++
	forged[4].Settlement.Offset = -1
	forged[5].Settlement.Attempt++
	for _, l := range forged {
		k.settle(protocol.SettleAck, l, protocol.CodeConflict)
	}
	for op := protocol.SettleAck; op <= protocol.SettleExtend; op++ {
		k.as("other").settle(op, mine, protocol.CodeConflict)
	}

	member, s := k.node.Dial(k.t, "other"), mine.Settlement
	member.Send(&protocol.Consume{Sub: 1, Group: k.group, Window: 5,
		Member: groupstate.HolderOf(k.node.PKI.Client("user").ID),
		Held:   []protocol.HeldRecord{{ID: s.ID, Offset: s.Offset, Attempt: s.Attempt}}})
	if got := lease(k.t, member); got.Offset != 1 {
		k.t.Fatalf("a member got %+v", got)
	}
	s.Op = protocol.SettleAck
	if m := member.Request(&protocol.Settle{Sub: 1, Items: []protocol.Settlement{s}}); len(
		m.(*protocol.Settled).Stale) != 1 {
		k.t.Fatal("a member has settled a detached lease")
	}
	k.as("other").settle(protocol.SettleAck, forged[3], protocol.CodeConflict)

	k.settle(protocol.SettleExtend, mine, 0)
	k.publish(1, "c", "d", "e", "f", "g")
	k.node.SetPolicy(k.t, brokertest.PolicyFor("user", "consume", `"elsewhere"], groups: [">"`))
	k.settle(protocol.SettleAck, mine, protocol.CodeConflict)
	k.expect(5)
}

// Leases, their holders and the order of a key outlive the leader that has served the take.
func TestTakeAcrossFailover(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		k := taker{t, s.Nodes[ids[0]], "user", "orders"}
		k.create(protocol.GroupSpec{Order: protocol.OrderKey})
		k.publish(0, "a1", "b1", "c1", "a2", "b2", "c2")
		leases := k.expect(9, "a1/1", "b1/1", "c1/1")
		s.Kill(ids[0])
		time.Sleep(healTime / 4)

		for i, id := range ids[1:] { // the new leader and its follower
			k = k.on(s.Nodes[id])
			k.as("other").settle(protocol.SettleAck, leases[i], protocol.CodeConflict)
			k.expect(9)
			k.settle(protocol.SettleAck, leases[i], 0)
			k.settle(protocol.SettleAck, k.expect(9, []string{"a2/1", "b2/1"}[i])[0], 0)
		}

		time.Sleep(takeAckWait + time.Second)
		k.expect(9, "c1/2")
	})
}

// A new leader has no lease for a deleted record. Its worker may go on, unless a queue has deleted it as finished.
func TestExtendDeletedRecord(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		log := taker{t, s.Nodes[ids[1]], "user", "orders"}
		log.create(protocol.GroupSpec{})
		log.publish(0, "a")
		purged := log.expect(1, "a/1")[0]
		log.must(&protocol.TopicPurge{Name: log.group})

		queue := taker{t, log.node, "user", "jobs"}
		queue.must(&protocol.TopicCreate{Name: queue.group, Spec: protocol.TopicSpec{Queue: true}})
		queue.must(&protocol.GroupCreate{Name: queue.group,
			Spec: protocol.GroupSpec{Topics: []string{queue.group}, AckWait: takeAckWait}})
		queue.publish(0, "b")
		lost := queue.expect(1, "b/1")[0]

		s.Kill(ids[0])
		time.Sleep(healTime / 4)
		log.settle(protocol.SettleExtend, purged, 0)

		other := queue.as("other")
		again, _ := other.take(1, time.Minute)
		other.settle(protocol.SettleAck, again[0], 0)
		queue.must(&protocol.TopicPurge{Name: queue.group}) // The queue would soon do this by itself.
		queue.settle(protocol.SettleExtend, lost, protocol.CodeConflict)
	})
}

func TestDetachedLeasesAreLimited(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		k := taker{t, s.Nodes[ids[0]], "user", "orders"}
		k.create(protocol.GroupSpec{MaxInFlight: 2 * group.DetachedMax})
		k.publish(0, append(slices.Repeat([]string{"a"}, group.DetachedMax), "b", "c", "d")...)
		var leases []protocol.TakeSettlement
		for i := range group.DetachedMax / protocol.TakeMax {
			leases, _ = k.on(s.Nodes[ids[i%3]]).take(protocol.TakeMax, 0)
		}

		k = k.on(s.Nodes[ids[1]])
		if m := k.request(&protocol.Take{Group: k.group, Max: 3}); brokertest.Code(m) != protocol.CodeLimit {
			t.Fatalf("at the limit: %+v", m)
		}

		k.settle(protocol.SettleAck, leases[0], 0)
		k.expect(3, "b/1")
		k.as("other").expect(3, "c/1", "d/1")
	})
}

// The leader refuses a revoked identity, even if the client's node does not know of the revocation.
func TestTakeSettleOnALaggingNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		admin := taker{t, s.Nodes[ids[0]], "admin", "orders"}
		admin.create(protocol.GroupSpec{})
		admin.publish(0, "a")
		leases := admin.on(s.Nodes[ids[2]]).as("user").expect(1, "a/1")
		user := s.Nodes[ids[2]].Dial(t, "user")
		s.Peers.Hold(ids[0], ids[2])

		// The answer would wait for the lagging node, which meanwhile gives up its leader.
		admin.node.Dial(t, "admin").Send(&protocol.Revoke{Entry: protocol.Revocation{
			Identity: s.PKI.Client("user").ID}})
		time.Sleep(50 * time.Millisecond)
		leases[0].Settlement.Op = protocol.SettleAck
		user.Send(&protocol.TakeSettle{Group: "orders", Items: leases})
		time.Sleep(50 * time.Millisecond)
		s.Peers.Release(ids[0], ids[2])
		time.Sleep(takeAckWait + time.Second)
		admin.expect(1, "a/2")
	})
}
