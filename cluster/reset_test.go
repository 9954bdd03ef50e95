package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPolicyResetInCluster: a reset on one stopped node reaches all replicas, also if that node has missed changes. If
// the node could not delete the request, its next start does not undo a later change.
func TestPolicyResetInCluster(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "policy reset' was not applied")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		id := string(f.follower(leader).id)
		restart := func(meanwhile, want string) {
			t.Helper()
			set := policystate.SetPolicy{Expect: leader.Replica.View().Policy().Version, Document: []byte(meanwhile),
				By: "admin"}
			if r, _, err := leader.Replica.ProposeAndWait(t.Context(), state.Encode(&set)); err != nil ||
				!r.Status.Done() {
				t.Fatal(r, err)
			}

			m := f.start(id)
			f.same()
			m.holds(t, p, 20)
			if got := string(m.Replica.View().Policy().Document); got != want {
				t.Fatalf("the policy is %q, want %q", got, want)
			}
			f.stop(id)
		}

		f.stop(id)
		if err := recovery.ResetPolicy(f.dir(id), id, nil, []byte("reset")); err != nil {
			t.Fatal(err)
		}

		failpoint.Arm("policyreset.remove", failpoint.Error, 1)
		defer failpoint.Disarm()

		restart("locked out", "reset")
		restart("later", "later")
		if _, err := os.Stat(filepath.Join(f.dir(id), "policy-reset.json")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the request is still there: %v", err)
		}
	})
}

func revokeIdentity(t *testing.T, leader *member, identity string) {
	t.Helper()
	revoke := certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: identity}, By: "thief"}
	if r, _, err := leader.Replica.ProposeAndWait(t.Context(), state.Encode(&revoke)); err != nil || !r.Status.Done() {
		t.Fatal(r, err)
	}
	time.Sleep(time.Second)
}

// resetRevocations runs `waxwing revoke reset` for all time on a stopped node. The thief may be empty.
func (c *testCluster) resetRevocations(id, thief string) {
	c.t.Helper()
	reset := datadir.RevocationReset{SinceMs: 1, UntilMs: time.Now().UnixMilli(),
		Revoke: protocol.Revocation{Identity: thief}}
	if err := recovery.ResetRevocations(c.dir(id), id, &reset); err != nil {
		c.t.Fatal(err)
	}
}

func (m *member) wantRevoked(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for entry := range m.Replica.Revocations(m.Replica.View()).All() {
		got = append(got, entry.Value)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s refuses %q, want %q", m.id, got, want)
	}
}

const clientPrefix = "spiffe://example.org/client/"

func TestResetForAnotherThiefKeepsEarlierOnesOut(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		id := string(f.follower(leader).id)
		reset := func(thief string) {
			revokeIdentity(t, leader, clientPrefix+"admin")
			f.stop(id)
			f.resetRevocations(id, thief)
			f.start(id)
			f.same()
			time.Sleep(time.Second)
		}

		thieves := []string{clientPrefix + "alice", clientPrefix + "bob", clientPrefix + "carol"}
		for i, thief := range thieves {
			reset(thief)
			leader.wantRevoked(t, thieves[:i+1]...)
		}

		// This is the way back from a reset that has named the wrong one.
		reset("")
		leader.wantRevoked(t)
	})
}

// A reset that a standby kept would take effect at a failover, perhaps months later.
func TestStandbyDropsResetsWhileItsClusterLives(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "reset' was not applied")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		f.addStandby(leader)
		f.adopt("n4")
		revokeIdentity(t, leader, clientPrefix+"bob")
		f.same()

		f.stop("n4")
		f.resetRevocations("n4", clientPrefix+"alice")
		if err := recovery.ResetPolicy(f.dir("n4"), "n4", nil, []byte("reset")); err != nil {
			t.Fatal(err)
		}

		standby := f.start("n4", f.joiner("n4", "n1"))
		f.same()
		standby.wantRevoked(t, clientPrefix+"bob")
		if left, _ := filepath.Glob(filepath.Join(f.dir("n4"), "*-reset.json")); len(left) > 0 {
			t.Errorf("these still wait: %v", left)
		}
	})
}
