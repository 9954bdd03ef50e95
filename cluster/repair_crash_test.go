package cluster_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// repairEnv names the folder of a child that repairs until a fault ends it.
const repairEnv = "WAXWING_TEST_REPAIR_DIR"

// repairPoints are the persistent steps of a repair.
var repairPoints = []string{"install.begin", "install.write", "install.sync", "install.seal", "manifest.write",
	"manifest.rename", "manifest.syncdir", "segment.move", "segment.unseal", "segment.delete"}

// TestRepairChild is the child: it damages two segments of n2, and has them repaired, with a failpoint armed.
func TestRepairChild(t *testing.T) {
	logtest.Expect(t)
	dir := os.Getenv(repairEnv)
	if dir == "" {
		t.Skip("it is run by TestRepairSurvivesAFaultAtAnyStep")
	}

	synctest.Test(t, func(t *testing.T) {
		c := pair(t, dir, func(raft.ServerID, error) { os.Exit(failStop) })
		p := createTopic(t, c.leader().Replica, "orders")
		c.sealSome(t, p, 0, 3)
		to := c.nodes["n2"]
		c.settle(to)
		for _, name := range []string{"0000000001-0000000001", "0000000003-0000000003"} {
			flipFile(t, filepath.Join(c.segment(to, name), "MANIFEST"), 10, 1)
		}

		if err := failpoint.ArmFromEnv(); err != nil {
			t.Fatal(err)
		}

		c.scrubbed(to)
		c.repaired(to)
		to.holds(t, p, 35)
		c.same(c.nodes["n1"], to)
	})
}

// TestRepairSurvivesAFaultAtAnyStep (C-03) injects each fault into a real process at each persistent step of a repair.
// The next start continues the repair, and the node gets exactly the data of the other node.
func TestRepairSurvivesAFaultAtAnyStep(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	for _, point := range repairPoints {
		for _, hit := range []string{"1", "2"} {
			for _, action := range failpoint.Failures() {
				at := point + "=" + string(action) + "@" + hit
				t.Run(at, func(t *testing.T) {
					switch {
					case at == "segment.move=crash-after@1":
					case hit == "1" && (action == failpoint.CrashBefore || action == failpoint.Error):
						suite.Need(t, suite.Full, "C-03")
					default:
						suite.Need(t, suite.Nightly, "C-03")
					}

					dir := t.TempDir()
					runChildToFault(t, "TestRepairChild", repairEnv+"="+dir, at, action, strings.HasPrefix(at, "install."))
					repairedExactly(t, dir)
				})
			}
		}
	}
}

// repairedExactly starts both nodes on what the child left.
func repairedExactly(t *testing.T, dir string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := pair(t, dir, nil)
		to := c.nodes["n2"]
		c.settle(to)
		c.scrubbed(to)
		c.repaired(to)
		orders, _ := to.Replica.View().Topic("orders")
		p := orders.Partitions[0]
		for _, m := range c.nodes {
			m.holds(t, p, 35)
		}

		c.whole(to)
		c.leader().fill(t, p, 35, 40)
		c.seal(to)
		c.same(c.nodes["n1"], to)
		left, err := os.ReadDir(filepath.Join(c.dir("n2"), "storage", "segments"))
		sealed := 0
		for _, s := range to.Log.Status() {
			if s.State == storage.StateSealed {
				sealed++
			}
		}

		if err != nil || sealed != 4 || len(left) > 6 { // and the active one, and the next
			t.Errorf("%d sealed segments, folders %v, %v", sealed, left, err)
		}
	})
}
