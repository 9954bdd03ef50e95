package archiver_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/internal/doubt"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
)

// childEnv has the data folder, the bucket and the CA of a child process, as a list of paths.
const childEnv = "WAXWING_TEST_TIER_CHILD"

// childLives is more than the virtual time before a child starts, and than its life.
const childLives = 5 * time.Minute

// siteIn returns a single node in folders that several processes use, one after the other.
func siteIn(t *testing.T, data, folder, caDir string) tiered {
	s, pki := &site{t: t, data: data, folder: folder}, identitytest.New(t)
	var err error
	pki.Authority, err = ca.Open(caDir)
	s.check(err)
	s.check(os.WriteFile(filepath.Join(pki.Dir, ca.RootsFile), pki.RootsPEM(), 0o600))
	s.keys, err = archive.ReadKeys(filepath.Join(caDir, "archive.key"))
	s.check(err)
	public, err := os.ReadFile(filepath.Join(caDir, "archive.pub"))
	s.check(err)
	s.public, err = archive.ParseRecipients([]string{string(public)})
	s.check(err)
	return tiered{s.open(0, pki)}
}

// live takes the topics a and b through all steps of the tier. It goes on where an earlier process has ended.
func (t tiered) live() {
	var ancestors []string
	for _, a := range t.view().Ancestors() {
		t.fence()
		ancestors = append(ancestors, a.Cluster)
	}

	if _, exists := t.view().Topic("b"); exists {
		t.alter("a", moveSoon)
		t.alter("b", moveSoon)
		t.awaitMoved("a", "b")
		t.purge("a", 5)
		t.remove("b")
	}

	t.until("the purged records to go", func() bool { return t.storedBytes("a") < 2000 })
	t.awaitSwept(ancestors...)
}

// TestTierChild is the process that TestTierFaultAtEachStep kills.
func TestTierChild(t *testing.T) {
	folders := filepath.SplitList(os.Getenv(childEnv))
	if len(folders) == 0 {
		t.Skip("it runs only as a child process")
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(childLives)
		s := siteIn(t, folders[0], folders[1], folders[2])
		s.check(failpoint.ArmFromEnv())
		s.Start("n1")
		s.live()
	})
}

// The trap: cleaning up after an unknown outcome deletes a committed object.
func TestTierFaultAtEachStep(t *testing.T) {
	lane.Slow(t)
	type hit struct {
		point string
		n     int
	}

	var hits []hit
	for _, point := range failpoint.Points() {
		if strings.HasPrefix(point, "tier.") {
			hits = append(hits, hit{point, 1})
		}
	}

	hits = append(hits, hit{"tier.propose", 2}) // the first is that of the marker
	if lane.Current() >= 3 {
		hits = append(hits, hit{"tier.data", 3}, hit{"tier.delete", 3}, hit{"tier.propose", 3},
			hit{"tier.propose", 4}, hit{"tier.propose", 5})
	}

	for _, h := range hits {
		for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone, failpoint.CrashBefore,
			failpoint.CrashAfter} {
			t.Run(fmt.Sprintf("%s@%d=%s", h.point, h.n, action), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { faultAtStep(t, h.point, action, h.n) })
			})
		}
	}
}

func faultAtStep(t *testing.T, point string, action failpoint.Action, n int) {
	caDir := t.TempDir()
	_, err := ca.Init(caDir, identitytest.TrustDomain)
	private, public, keyErr := archive.GenerateKey()
	for _, err := range []error{err, keyErr, os.WriteFile(filepath.Join(caDir, "archive.key"), private, 0o600),
		os.WriteFile(filepath.Join(caDir, "archive.pub"), []byte(public), 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}

	s := siteIn(t, t.TempDir(), t.TempDir(), caDir)
	s.Start("n1")
	s.create("a", client.TopicSpec{})
	s.create("b", client.TopicSpec{})
	s.write("a", 6, 1000)
	s.write("b", 5, 1000)
	if point == "tier.claim" {
		s.alter("a", moveSoon)
		s.alter("b", moveSoon)
		s.awaitMoved("a", "b")
		s.awaitArchived()
		old, id := s, s.view().ClusterID()
		s = old.restore(false)
		old.Stop("n1")
		s.check(os.RemoveAll(s.path(id)))
	}

	if action == failpoint.Error || action == failpoint.ErrorDone {
		failpoint.Arm(point, action, n)
		defer failpoint.Disarm()
	} else {
		s.Stop("n1")
		child := exec.Command(os.Args[0], "-test.run=^TestTierChild$", "-test.timeout=10m")
		child.Env = append(os.Environ(), fmt.Sprintf("%s=%s=%s@%d", failpoint.EnvVar, point, action, n),
			"TMPDIR="+t.TempDir(), childEnv+"="+strings.Join([]string{s.data, s.folder, caDir}, string(os.PathListSeparator)))
		out, err := child.CombinedOutput()
		if child.ProcessState == nil || child.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
			t.Fatalf("the child was not killed: %v\n%s", err, out)
		}

		time.Sleep(2 * childLives)
		s.Start("n1")
	}

	s.guardRestores(nil)
	s.live()
	for range n {
		s.check(failpoint.Step(point, func() error { return nil })) // it fails if the fault was never met
	}

	s.wantRecords("a", 5, 6)
	if markers := buckettest.Names(t, s.bucket.Bucket, tier.MarkerName(""), ""); len(markers) != 1 {
		t.Errorf("the bucket has the markers %q", markers)
	}
}

// At each kind of step the leader is cut off, and goes on when another node has done the same work.
func TestDeposedLeadersLoseNothingAndLeaveNothing(t *testing.T) {
	lane.Slow(t)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 3)
		id := s.view().ClusterID()
		objects, marks := filepath.Dir(s.needed(s.view())[0]), fmt.Sprintf("%s%016x", tier.Prefix(id), 0)
		s.remove("b")
		for _, step := range []struct {
			verb, kind string
			skip       int32
		}{{"put", objects, 0}, {"get", objects, 0}, {"get", objects, 1}, {"put", marks, 0}, {"delete", "tier/", 0}} {
			var seen atomic.Int32
			arrive := make(chan struct{})
			s.bucket.set(func(_ context.Context, r request) error {
				if r.is(step.verb, step.kind) && seen.Add(1) == step.skip+1 {
					<-arrive
					if r.verb == "delete" {
						return s.bucket.Bucket.Delete(context.Background(), r.name)
					}
				}
				return r.do()
			})

			s.write("a", 2, 1000)
			s.until("the request", func() bool { return seen.Load() > step.skip })
			old := s.AwaitLeader()
			s.cut(old.ID, s.Peers.Hold)
			delete(s.Nodes, old.ID)
			s.awaitMoved("a")
			close(arrive)
			time.Sleep(2 * time.Second)
			s.cut(old.ID, s.Peers.Release)
			s.Nodes[old.ID] = old
			time.Sleep(5 * time.Second)
		}

		s.awaitSwept()
		s.wantRecords("a", 0, 30)
		if got := buckettest.Names(t, s.bucket.Bucket, doubt.Prefix(id), ""); len(got) > 0 {
			t.Errorf("a leader took its successor for a copy: %q", got)
		}
	})
}

func (t tiered) cut(id string, set func(from, to string)) {
	for _, other := range slices.DeleteFunc(slices.Clone(t.IDs), func(other string) bool { return other == id }) {
		set(id, other)
		set(other, id)
	}
}
