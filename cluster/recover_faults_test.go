package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// recoverEnv names the folder of a child that recovers it until a fault ends it.
const recoverEnv = "WAXWING_TEST_RECOVER_DIR"

// recoverUntilFault is that child.
func recoverUntilFault(dir string) int {
	if err := failpoint.ArmFromEnv(); err != nil {
		return 9
	}
	s, err := recovery.OpenSurvivor(context.Background(), dir, nil, ignore)
	if err != nil {
		fmt.Println(err)
		return 9
	}
	o := recoverOptions
	o.OnFatal = func(err error) { os.Exit(exitCodeOfRecovery(err)) }
	return exitCodeOfRecovery(s.Recover(context.Background(), o))
}

func exitCodeOfRecovery(err error) int {
	if errors.Is(err, failpoint.ErrInjected) {
		return failStop
	} else if err != nil {
		fmt.Println(err)
		return 1
	}
	return 0
}

// recoverOptions suit a small disk.
var recoverOptions = recovery.RecoverOptions{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault)}

// survivorDir makes the folder of node n1 of three, with a sealed segment, 40 records, and nobody else left.
func survivorDir(t *testing.T) (dir string) {
	dir = filepath.Join(t.TempDir(), "n1")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		if err := leader.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := f.nodes["n1"].Log.WaitSealed(t.Context(), 1); err != nil {
			t.Fatal(err)
		}

		leader.fill(t, p, 20, 40)
		f.settle()
		f.stopAll()
		if err := copyDir(dir, f.dir("n1")); err != nil {
			t.Fatal(err)
		}
	})

	return dir
}

// copyOf copies a node's folder.
func copyOf(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "n1")
	if err := copyDir(to, dir); err != nil {
		t.Fatal(err)
	}
	return to
}

// runRecover recovers in a process of its own, until the fault; met is whether there was one.
func runRecover(t *testing.T, dir, armed string) (met, killed bool) {
	t.Helper()
	suite.StartsProcess(t)
	ctx, cancel := context.WithTimeout(t.Context(), clustertest.Patience)
	defer cancel()

	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), recoverEnv+"="+dir, failpoint.EnvVar+"="+armed)
	out, err := cmd.CombinedOutput()
	if err == nil {
		return false, false
	}

	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || ctx.Err() != nil {
		t.Fatal(err)
	}

	killed = exit.Sys().(syscall.WaitStatus).Signaled()
	if !killed && exit.ExitCode() != failStop {
		t.Fatalf("the recovery ended with %v: %s", err, out)
	}
	return true, killed
}

// faultsOfRecovery are tested in the full suite. The quick suite tests the first with a crash, and the nightly suite
// tests all failpoints.
var faultsOfRecovery = []string{"raft.append@1", "raft.compact@1", "seal.rename@1", "raft.set@1", "segment.rotate@1",
	"seal.syncdir@1"}

// TestRecoverySurvivesAFaultAtAnyStep: injects each fault at each step of a recovery. The folder then belongs to the
// old cluster, or no node starts on it. Another recovery completes it, with the cluster that was decided and all
// records.
//
// Catalogue: B-04.
func TestRecoverySurvivesAFaultAtAnyStep(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Full)
	from := survivorDir(t)
	before := survivor(t, from)
	if err := before.Close(); err != nil {
		t.Fatal(err)
	}

	try := func(at string, actions ...failpoint.Action) (met bool) {
		for _, action := range actions {
			t.Run(at+"="+string(action),
				func(t *testing.T) { met = recoverAfter(t, copyOf(t, from), at, action, before.Report) || met })
		}
		return met
	}

	table := []failpoint.Action{failpoint.Error, failpoint.ErrorDone, failpoint.CrashBefore, failpoint.CrashAfter}
	must := func(at string, actions ...failpoint.Action) {
		if !try(at, actions...) {
			t.Errorf("%s is never reached", at)
		}
	}
	if suite.Current() < suite.Full {
		must(faultsOfRecovery[0], failpoint.CrashAfter)
		must(faultsOfRecovery[1], failpoint.CrashBefore)
		return
	}

	for _, at := range faultsOfRecovery {
		must(at, table...)
	}

	if suite.Current() < suite.Nightly {
		must("raft.set@3", failpoint.Error) // raft itself stores its term
		return
	}

	for _, point := range failpoint.Points() {
		for hit := 1; try(fmt.Sprintf("%s@%d", point, hit), table...); hit++ {
		}
	}
}

// recoverAfter interrupts a recovery with a fault, and completes it with another recovery.
func recoverAfter(t *testing.T, dir, at string, action failpoint.Action, before recovery.SurvivorReport) bool {
	point, hit, _ := strings.Cut(at, "@")
	met, killed := runRecover(t, dir, fmt.Sprintf("%s=%s@%s", point, action, hit))
	if !met {
		return false
	}
	if crash := action == failpoint.CrashBefore || action == failpoint.CrashAfter; killed != crash {
		t.Errorf("killed: %v", killed)
	}

	left := survivor(t, dir)
	if err := left.Close(); err != nil {
		t.Fatal(err)
	}

	was := left.Report
	if was.State == recovery.MajorityLost && (was.Cluster != before.Cluster || was.Last != before.Last ||
		len(was.Members) != 3) || was.State != recovery.MajorityLost &&
		(was.Cluster == before.Cluster || len(was.Members) != 1) {
		t.Errorf("neither the old nor the new cluster: %+v", was)
	}

	if want, known := progressAfter(at, action == failpoint.ErrorDone || action == failpoint.CrashAfter); known &&
		was.State != want {
		t.Errorf("its progress is %v, want %v", was.State, want)
	}

	if was.State == recovery.RecoveryUnfinished {
		n, err := openRecovered(t, dir)
		if err == nil {
			err = n.Stop()
			t.Errorf("a node starts on it; its end: %v", err)
		} else if !strings.Contains(err.Error(), "run it again") {
			t.Errorf("a start does not say what to do: %v", err)
		}
	}

	after := recoverFolder(t, dir)
	if after.State != recovery.RecoveryNotNeeded || after.Cluster == before.Cluster ||
		was.State != recovery.MajorityLost && after.Cluster != was.Cluster {
		t.Errorf("recovered %+v behind %+v", after, was)
	}

	checkRecovered(t, dir, after)
	return true
}

// progressAfter is the state of a recovery after a fault at each decisive step.
func progressAfter(at string, done bool) (p recovery.RecoveryState, known bool) {
	switch {
	case at == "raft.set@1", at == "raft.append@1" && !done:
		return recovery.MajorityLost, true
	case at == "raft.compact@1" && done:
		return recovery.RecoveryNotNeeded, true
	case at == "raft.append@1", strings.HasPrefix(at, "seal."), strings.HasPrefix(at, "raft.compact"):
		return recovery.RecoveryUnfinished, true
	}
	return 0, false
}

// openRecovered starts the node without its peers.
func openRecovered(t *testing.T, dir string) (*clustertest.Node, error) {
	fail := func(err error) { t.Errorf("fail-stop: %v", err) }
	return clustertest.OpenOptions(t.Context(), storage.Options{GuardBytes: recoverOptions.GuardBytes, OnFatal: fail},
		cluster.Options{Dir: dir, NodeID: "n1", StallReject: clustertest.Patience, StallEnd: clustertest.Patience,
			OnFatal: fail})
}

// checkRecovered starts the node: all records are there, nobody else comes back, and it continues.
func checkRecovered(t *testing.T, dir string, found recovery.SurvivorReport) {
	t.Helper()
	n, err := openRecovered(t, dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	}()

	view := n.Replica.View()
	if view.ClusterID() != found.Cluster {
		t.Errorf("it is cluster %s, want %s", view.ClusterID(), found.Cluster)
	}

	for _, m := range view.Members() {
		if m.Removed != (m.Node != "n1") {
			t.Errorf("member %+v", m)
		}
	}

	orders, _ := view.Topic("orders")
	m := &member{id: "n1", Replica: n.Replica, Log: n.Log}
	m.holds(t, orders.Partitions[0], 40)
	if r, _, err := n.Replica.ProposeAndWait(t.Context(),
		publish(orders.Partitions[0], 2, 0, smallBody(40))); err != nil || r.Status != apply.StatusOK ||
		r.Offset != 40 {
		t.Errorf("publish: %+v, %v", r, err)
	}
}
