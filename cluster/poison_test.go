package cluster_test

import (
	"errors"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
)

// TestPoisonedLog: a command that no node can apply is not proposed. One that an earlier program left in the log is
// refused, each time that the log is applied, and stops no node.
func TestPoisonedLog(t *testing.T) {
	dir := t.TempDir()
	n := clustertest.Start(t, dir)
	part := createTopic(t, n.Replica, "orders")
	retry := groupstate.Settlement{Op: groupstate.SettleRetry, Partition: part, Count: 1, Attempt: 1,
		DelayMs: groupstate.DelayMsMax + 1}
	cmd := state.Encode(&groupstate.Settle{Group: "billing", ID: 1, By: "w", Items: []groupstate.Settlement{retry}})
	if _, _, err := n.Replica.ProposeAndWait(t.Context(), cmd); !errors.Is(err, state.ErrMalformed) ||
		resultText(err) != "rejected: malformed" {
		t.Errorf("a command that cannot be applied: %v", err)
	}

	answered := make(chan apply.Result, 1)
	cluster.ProposeUnchecked(n.Replica, cmd, func(r apply.Result, _ uint64, err error) {
		if err != nil {
			t.Error(err)
		}
		answered <- r
	})

	if r := <-answered; r.Status != apply.StatusInvalid {
		t.Errorf("the command in the log: %+v", r)
	}
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	n = clustertest.Start(t, dir)
	if r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(part, 1, 0, []byte("x"))); err != nil ||
		r.Status != apply.StatusOK {
		t.Errorf("publish behind it: %+v, %v", r, err)
	}
}
