package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// installEnv names the folder of a child that installs until a fault ends it.
const installEnv = "WAXWING_TEST_INSTALL_DIR"

// installPoints are the persistent steps of an install, and how often each is reached before the one that fails.
var installPoints = map[string]int{"install.begin": 2, "install.write": 4, "install.sync": 2, "install.seal": 2,
	"manifest.write": 1, "manifest.rename": 1, "manifest.syncdir": 1, "segment.move": 2, "segment.delete": 1,
	"raft.wipe": 1}

// pair is a leader and a node without a vote, so that the one can continue without the other.
func pair(t *testing.T, dir string, fail func(raft.ServerID, error)) *replicaSet {
	c := newReplicaSetIn(t, dir, nil)
	c.ids, c.fail = []raft.ServerID{"n1", "n2"}, fail
	c.suffrage = map[raft.ServerID]raft.ServerSuffrage{"n2": raft.Nonvoter}
	for _, id := range c.ids {
		c.start(id)
	}
	return c
}

// TestInstallChild is the child: it lets n2 fall behind with some records, and then installs segments on it with a
// failpoint armed.
func TestInstallChild(t *testing.T) {
	logtest.Expect(t)
	dir := os.Getenv(installEnv)
	if dir == "" {
		t.Skip("it is run by TestInstallSurvivesAFaultAtAnyStep")
	}

	synctest.Test(t, func(t *testing.T) {
		c := pair(t, dir, func(raft.ServerID, error) { os.Exit(failStop) })
		p := createTopic(t, c.leader().Replica, "orders")
		c.leader().big(t, p, 0, 2)
		to := c.nodes["n2"]
		c.seal(to)
		c.leader().big(t, p, 2, 4)
		c.settle(to)
		c.cutOff("n2")
		c.leader().big(t, p, 4, 6)
		c.seal()
		c.leader().big(t, p, 6, 8)
		c.leader().pad(t, cluster.LogWindow)
		c.seal()
		c.leader().big(t, p, 8, 10)
		if err := failpoint.ArmFromEnv(); err != nil {
			t.Fatal(err)
		}

		c.heal()
		c.settle(to)
		c.same(c.nodes["n1"], c.nodes["n2"])
	})
}

// TestInstallSurvivesAFaultAtAnyStep (C-03) injects each fault into a real process at each persistent step of an
// install. The next start succeeds, and the node gets exactly the data of the others.
func TestInstallSurvivesAFaultAtAnyStep(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	for i, point := range slices.Sorted(maps.Keys(installPoints)) {
		for j, hit := range slices.Compact([]int{1, installPoints[point]}) {
			for k, action := range failpoint.Failures() {
				at := strings.Join([]string{point, string(action)}, "=")
				if hit > 1 {
					at += "@later"
				}

				t.Run(at, func(t *testing.T) {
					if at != "manifest.rename=crash-after" && at != "segment.move=crash-before" &&
						at != "raft.wipe=crash-before" {
						suite.Third(t, i+j+k, "C-03")
					}
					dir := t.TempDir()
					fetch := strings.HasPrefix(point, "install.")
					runChildToFault(t, "TestInstallChild", installEnv+"="+dir, fmt.Sprintf("%s=%s@%d", point, action, hit),
						action, fetch)
					installedExactly(t, dir)
				})
			}
		}
	}
}

// runChildToFault runs a test in a process of its own until the fault ends it. An error during a fetch does not end it:
// the fetch is retried.
func runChildToFault(t *testing.T, test, env, at string, action failpoint.Action, fetch bool) {
	t.Helper()
	suite.StartsProcess(t)
	ctx, cancel := context.WithTimeout(t.Context(), clustertest.Patience)
	defer cancel()

	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+test+"$", "-test.v")
	cmd.Env = append(os.Environ(), env, failpoint.EnvVar+"="+at)
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	failed := action == failpoint.Error || action == failpoint.ErrorDone

	switch crash := action == failpoint.CrashBefore || action == failpoint.CrashAfter; {
	case ctx.Err() != nil:
		t.Fatalf("the child did not end:\n%s", out)
	case failed && fetch:
		if err != nil || !bytes.Contains(out, []byte(failpoint.ErrInjected.Error())) {
			t.Fatalf("%v: the fetch was not tried again:\n%s", err, out)
		}
	case !errors.As(err, &exit):
		t.Fatalf("child ended with %v, the fault was never met", err)
	case crash != exit.Sys().(syscall.WaitStatus).Signaled(), failed && exit.ExitCode() != failStop:
		t.Fatalf("child ended with %v:\n%s", err, out)
	}
}

// installedExactly starts both nodes on what the child left.
func installedExactly(t *testing.T, dir string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := pair(t, dir, nil)
		to := c.nodes["n2"]
		c.settle(to)
		if h, _ := to.Log.Head(); h.Number < 3 {
			t.Errorf("head %+v", h)
		}

		orders, _ := to.Replica.View().Topic("orders")
		p := orders.Partitions[0]
		for _, m := range c.nodes {
			m.holdsBig(t, p, 10)
		}

		c.leader().big(t, p, 10, 12)
		c.seal(to)
		c.same(c.nodes["n1"], to)
		for _, s := range to.Log.Status() {
			if s.State == storage.StateSealed {
				if s, err := to.Log.Scrubber.VerifySegment(t.Context(), s.Name, 0); err != nil || s.Error != "" {
					t.Errorf("%+v, %v", s, err)
				}
			}
		}

		if left, err := os.ReadDir(c.dir("n2") + "/storage/install"); err == nil && len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	})
}
