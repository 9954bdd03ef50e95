package integration

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// withSmallNode runs a test with a node of 256 MiB that has the group "workers" with a number of jobs, and a member.
func withSmallNode(t *testing.T, jobs int, test func(t *testing.T, n *brokertest.Node, member *brokertest.Raw)) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		small := func(o *node.Options) {
			o.Limits.MemoryBytes = 256 << 20
			o.Limits.BatchBytes = 1 << 20
			o.Limits.RecordBytes = 1 << 20
		}
		n := brokertest.Start(t, brokertest.Options{Memory: true, Change: small})
		createJobs(t, n, protocol.GroupSpec{}, make([]batch.Record, jobs))

		member := n.Dial(t, "user")
		member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: 500})
		test(t, n, member)
	})
}

// settleUntilIdle settles the records below an offset until none has come for a second. It returns the end of those
// that were delivered.
func settleUntilIdle(member *brokertest.Raw, how protocol.Settlement, below int64) (end int64) {
	member.Timeout = time.Second
	for {
		m, err := member.ReadFrame()
		if err != nil {
			return end
		}

		leased, ok := m.(*protocol.Leased)
		if !ok {
			continue
		}

		for _, run := range leased.Runs {
			end = max(end, run.Offset+int64(run.Count))
			if run.Offset < below {
				how.ID, how.Offset, how.Count, how.Attempt = run.ID, run.Offset, run.Count, run.Attempt
				member.Send(&protocol.Settle{Sub: 1, Items: []protocol.Settlement{how}})
			}
		}
	}
}

func TestPostponedJobsCostNoConcurrency(t *testing.T) {
	withSmallNode(t, 36_000, func(t *testing.T, n *brokertest.Node, member *brokertest.Raw) {
		settleUntilIdle(member, protocol.Settlement{Op: protocol.SettlePostpone, HasDelay: true, DelayMs: 3_600_000}, 34_000)

		if members := workersInfo(t, n).Members; members.InFlight != 500 || members.Limit != "" {
			t.Errorf("the member holds %d records, want 500; limit: %q", members.InFlight, members.Limit)
		}
	})
}

func TestFullGroupIsShownAndBeginsNoMoreUntilItAcknowledges(t *testing.T) {
	const jobs = 30_000
	withSmallNode(t, jobs, func(t *testing.T, n *brokertest.Node, member *brokertest.Raw) {
		reject := protocol.Settlement{Op: protocol.SettleTerm, Reason: strings.Repeat("x", 500)}
		if end := settleUntilIdle(member, reject, jobs); end > 20_000 {
			t.Errorf("the group has begun %d jobs, although it cannot store their outcome", end)
		}

		status := n.Replica.Members(t.Context()).Members[0].LimitedGroups
		if shown := workersInfo(t, n).Members.Limit; status != "workers (group_bytes)" || shown == "" {
			t.Errorf("the status says %q, and the group %q", status, shown)
		}

		time.Sleep(10 * time.Second)
		settleUntilIdle(member, protocol.Settlement{Op: protocol.SettleAck}, jobs)
		time.Sleep(time.Minute)
		if info := workersInfo(t, n); info.Positions[0].Pending != 0 || info.Members.Limit != "" {
			t.Errorf("%d jobs are left; limit: %q", info.Positions[0].Pending, info.Members.Limit)
		}
	})
}
