package group

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A member has more leases than its window if late settlements were undone.
func TestMembersAroundTheLargestWindow(t *testing.T) {
	for leases := WindowMax - 1; leases <= WindowMax+2; leases++ {
		now := time.Now()
		m := &member{Window: WindowMax, demand: WindowMax}
		c := &coordinator{table: lease.New(time.Minute, 0), members: map[lease.Member]*member{}}
		c.addMemberLocked(m)
		for offset := range topic.Offset(leases) {
			c.table.Register(now, m.Name, lease.Record{Partition: 1, Offset: offset}, 1, true)
		}

		search := c.searchCandidatesLocked(now, func(*member, int) int { return WindowMax })
		_, room := search.take(1)
		if want := max(WindowMax-leases, 0); room != want {
			t.Errorf("a member with %d leases has room for %d, want %d", leases, room, want)
		}
	}
}
