package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPolicyResetInCluster: a reset on one stopped node reaches all replicas, also if that node has missed changes. If
// the node could not delete the request, its next start does not undo a later change.
func TestPolicyResetInCluster(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "policy reset is dropped")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		id := string(f.follower(leader).id)
		restart := func(meanwhile, want string) {
			t.Helper()
			set := state.SetPolicy{Expect: leader.Replica.View().Policy().Version, Document: []byte(meanwhile), By: "admin"}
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
