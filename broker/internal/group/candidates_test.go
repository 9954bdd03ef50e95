package group

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// coordinatorWith returns a coordinator and its members, in the order in which they have joined.
func coordinatorWith(count int) (*coordinator, []*member) {
	c := &coordinator{table: lease.New(time.Minute, 0), members: map[lease.Member]*member{}}
	c.table.OnRoom = c.reopenLocked

	var members []*member
	for i := range count {
		m := &member{Member: Member{Name: lease.Member{byte(i), byte(i >> 8)}, Window: 10}, pace: pace{demand: 10}}
		c.addMemberLocked(m)
		members = append(members, m)
	}
	return c, members
}

func wantsDemand(m *member, active int) int { return m.demand - active }

func TestSearchForOneCandidateVisitsOneIdleMember(t *testing.T) {
	c, members := coordinatorWith(2_000)
	visits := 0
	search := c.searchCandidatesLocked(time.Now(), func(*member, int) int {
		visits++
		return 1
	})

	candidates, _ := search.take(1)
	if visits != 1 || candidates[0].member != members[0] {
		t.Errorf("the search visited %d members and found %x, want only the first", visits, candidates[0].Name)
	}
}

func TestSearchSkipsFullMembersUntilTheyHaveRoom(t *testing.T) {
	now := time.Now()
	c, members := coordinatorWith(2_000)
	for i, m := range members {
		m.coordinator = c
		m.Buffers = true
		m.demand = 1
		c.table.Register(now, m.Name, lease.Record{Partition: 1, Offset: topic.Offset(i)}, 1, true)
	}

	found := func() (indexes []int) {
		search := c.searchCandidatesLocked(now, wantsDemand)
		for cand := range search.round(nil) {
			indexes = append(indexes, slices.Index(members, cand.member))
		}
		return indexes
	}
	if got := found(); len(got) > 0 || btree.Len(&c.lists.open) > 0 {
		t.Fatalf("the search found %v, and the next would visit %d members", got, btree.Len(&c.lists.open))
	}

	c.table.Reconcile(members[1500].Name, among(nil), false, now)
	members[7].Demand(&protocol.Demand{Records: 2})
	if got, want := found(), []int{7, 1500}; !slices.Equal(got, want) {
		t.Errorf("the search found %v, want %v", got, want)
	}
}

// idleCounter counts how often a member is told that there are no records.
type idleCounter struct {
	Receiver
	count int
}

func (r *idleCounter) Leased([]lease.Range, uint64) { r.count++ }

func TestBusyMembersAreVisitedOnceUntilTheyAreIdle(t *testing.T) {
	now := time.Now()
	c, members := coordinatorWith(2_000)
	var told idleCounter
	for i, m := range members {
		m.Receiver = &told
		c.table.Register(now, m.Name, lease.Record{Partition: 1, Offset: topic.Offset(i)}, 1, true)
	}

	c.reportIdleLocked()
	if left := c.lists.uninformed.order.Len(); told.count > 0 || left > 0 {
		t.Fatalf("%d busy members were told, and the next round would visit %d", told.count, left)
	}

	c.table.Reconcile(members[1500].Name, among(nil), false, now)
	c.reportIdleLocked()
	c.reopenLocked(members[1500].Name)
	c.reportIdleLocked()
	if told.count != 1 {
		t.Errorf("the idle member was told %d times, want once", told.count)
	}
}

func TestRoundOffersRecordsToEachMemberOnceLongestWaitingFirst(t *testing.T) {
	c, members := coordinatorWith(5)
	c.endTurnLocked(members[1])
	c.removeMemberLocked(members[3])

	search := c.searchCandidatesLocked(time.Now(), wantsDemand)
	candidates, _ := search.take(2)

	var got []int
	for cand := range search.round(candidates) {
		got = append(got, slices.Index(members, cand.member))
		c.endTurnLocked(cand.member)
		if len(got) > len(members) {
			break
		}
	}

	if want := []int{0, 2, 4, 1}; !slices.Equal(got, want) {
		t.Errorf("members had their turns in the order %v, want %v", got, want)
	}
}

func TestOnlyTheLeastBusyMemberIsDrained(t *testing.T) {
	now := time.Now()
	c, members := coordinatorWith(4)
	for i, leases := range []topic.Offset{3, 2, 2, 4} {
		for offset := range leases {
			c.table.Register(now, members[i].Name, lease.Record{Partition: topic.PartitionID(i), Offset: offset}, 1, true)
		}
	}

	search := c.searchCandidatesLocked(now, wantsDemand)
	var got []bool
	for cand := range search.round(nil) {
		got = append(got, cand.taker.Drains)
	}

	if want := []bool{false, true, false, false}; !slices.Equal(got, want) {
		t.Errorf("drained members: %v, want %v", got, want)
	}
}
