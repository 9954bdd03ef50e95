package cluster_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// keepPublishing publishes until it is stopped, and returns the longest time that passed between two acknowledgements.
// A publish that was refused is sent again.
func (m *member) keepPublishing(t *testing.T, p topic.PartitionID, from int) (stop func() (longest time.Duration)) {
	end, done := make(chan struct{}), make(chan time.Duration)
	go func() {
		longest, last := time.Duration(0), time.Now()
		for i := from; ; {
			if _, _, err := m.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(i), smallBody(i))); err == nil {
				longest, last = max(longest, time.Since(last)), time.Now()
				i++
			}
			select {
			case <-end:
				done <- max(longest, time.Since(last))
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()

	return func() time.Duration { close(end); return <-done }
}

// TestTransferRefused: a transfer to a node that is dead, or has just come back and gets no entries yet, is refused or
// works, and writes continue meanwhile.
func TestTransferRefused(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, back := range map[string]bool{"dead": false, "back": true} {
		t.Run(name, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				leader, p := f.startWithRecords()
				to := string(f.follower(leader).id)
				f.kill(to)
				stop := leader.keepPublishing(t, p, 20)
				time.Sleep(30 * time.Second) // raft waits 10 s between two attempts to reach it
				if back {
					f.start(to)
				}

				for range 3 {
					err := leader.change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: to})
					if !back && codeOfChange(err) != protocol.CodeConflict {
						t.Errorf("transfer to a dead node: %v", err)
					}
				}

				if longest := stop(); !back && longest > 500*time.Millisecond || longest > 3*time.Second {
					t.Errorf("no write was acknowledged for %v", longest)
					time.Sleep(time.Minute) // raft leaks a goroutine if it stops during a transfer
				}
			})
		})
	}
}

// TestStepDownDeadVoter: a leader that stops transfers leadership to the node that answers, at once.
func TestStepDownDeadVoter(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		for range 3 { // raft itself would take either of the two
			leader := f.ready(f.running()...)
			f.settle()
			f.kill(string(f.follower(leader).id))
			time.Sleep(30 * time.Second)
			start := time.Now()
			leader.Replica.TransferLeadership(t.Context())
			if _, self := leader.Replica.Leader(); self || time.Since(start) > time.Second {
				t.Errorf("it led for %v more, or still does: %v", time.Since(start), self)
			}

			for _, id := range f.ids {
				if f.nodes[id] == nil {
					f.start(id)
				}
			}
		}
	})
}
