package integration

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
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// childEnv has the data folder, the bucket and the CA of a child process, as a list of paths.
const childEnv = "WAXWING_TEST_TIER_CHILD"

// childLives is more than the virtual time before a child starts, and than its life.
const childLives = 5 * time.Minute

// siteIn returns a single node in folders that several processes use, one after the other.
func siteIn(t *testing.T, data, folder, caDir string) archivetest.TieredSite {
	s, pki := &archivetest.Site{T: t, DataDir: data, Folder: folder}, identitytest.New(t)
	var err error
	pki.Authority, err = ca.Open(caDir)
	s.Check(err)
	s.Check(os.WriteFile(filepath.Join(pki.Dir, ca.RootsFile), pki.RootsPEM(), 0o600))
	s.Keys, err = archive.ReadKeys(filepath.Join(caDir, "archive.key"))
	s.Check(err)
	public, err := os.ReadFile(filepath.Join(caDir, "archive.pub"))
	s.Check(err)
	s.Recipients, err = archive.ParseRecipients([]string{string(public)})
	s.Check(err)
	return archivetest.TieredSite{Site: s.Init(0, pki)}
}

// live takes the topics a and b through all steps of the tier. It goes on where an earlier process has ended.
func live(s archivetest.TieredSite) {
	var ancestors []string
	for _, a := range s.View().Ancestors() {
		s.Fence()
		ancestors = append(ancestors, a.Cluster)
	}

	if _, exists := s.View().Topic("b"); exists {
		s.Alter("a", archivetest.MoveSoon)
		s.Alter("b", archivetest.MoveSoon)
		s.AwaitMoved("a", "b")
		s.Purge("a", 5)
		s.Remove("b")
	}

	s.Until("the purged records to go", func() bool { return s.StoredBytes("a") < 2000 })
	s.AwaitSwept(ancestors...)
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
		s.Check(failpoint.ArmFromEnv())
		s.Start("n1")
		live(s)
	})
}

// The trap: cleaning up after an unknown outcome deletes a committed object.
func TestTierFaultAtEachStep(t *testing.T) {
	suite.Need(t, suite.Full)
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
	if suite.Current() >= suite.Nightly {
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
	suite.StartsProcess(t)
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
	s.Create("a", client.TopicSpec{})
	s.Create("b", client.TopicSpec{})
	s.Write("a", 6, 1000)
	s.Write("b", 5, 1000)
	if point == "tier.claim" {
		s.Alter("a", archivetest.MoveSoon)
		s.Alter("b", archivetest.MoveSoon)
		s.AwaitMoved("a", "b")
		s.AwaitArchived()
		old, id := s, s.View().ClusterID()
		s = old.Restore(false)
		old.Stop("n1")
		s.Check(os.RemoveAll(s.Path(id)))
	}

	if action == failpoint.Error || action == failpoint.ErrorDone {
		failpoint.Arm(point, action, n)
		defer failpoint.Disarm()
	} else {
		s.Stop("n1")
		child := exec.Command(os.Args[0], "-test.run=^TestTierChild$", "-test.timeout=10m")
		child.Env = append(os.Environ(), fmt.Sprintf("%s=%s=%s@%d", failpoint.EnvVar, point, action, n),
			"TMPDIR="+t.TempDir(), childEnv+"="+strings.Join([]string{s.DataDir, s.Folder, caDir}, string(os.PathListSeparator)))
		out, err := child.CombinedOutput()
		if child.ProcessState == nil || child.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
			t.Fatalf("the child was not killed: %v\n%s", err, out)
		}

		time.Sleep(2 * childLives)
		s.Start("n1")
	}

	s.GuardRestores(nil)
	live(s)
	for range n {
		s.Check(failpoint.Step(point, func() error { return nil })) // it fails if the fault was never met
	}

	s.WantRecords("a", 5, 6)
	if markers := buckettest.Names(t, s.Bucket.Bucket, tier.MarkerName(""), ""); len(markers) != 1 {
		t.Errorf("the bucket has the markers %q", markers)
	}
}

// At each kind of step the leader is cut off, and goes on when another node has done the same work.
func TestDeposedLeadersLoseNothingAndLeaveNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 3)
		id := s.View().ClusterID()
		objects, marks := filepath.Dir(s.Needed(s.View())[0]), fmt.Sprintf("%s%016x", tier.Prefix(id), 0)
		s.Remove("b")
		for _, step := range []struct {
			verb, kind string
			skip       int32
		}{{"put", objects, 0}, {"get", objects, 0}, {"get", objects, 1}, {"put", marks, 0}, {"delete", "tier/", 0}} {
			var seen atomic.Int32
			arrive := make(chan struct{})
			s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
				if r.Is(step.verb, step.kind) && seen.Add(1) == step.skip+1 {
					<-arrive
					if r.Verb == "delete" {
						return s.Bucket.Bucket.Delete(context.Background(), r.Name)
					}
				}
				return r.Do()
			})

			s.Write("a", 2, 1000)
			s.Until("the request", func() bool { return seen.Load() > step.skip })
			old := s.AwaitLeader()
			cut(s, old.ID, s.Peers.Hold)
			delete(s.Nodes, old.ID)
			s.AwaitMoved("a")
			close(arrive)
			time.Sleep(2 * time.Second)
			cut(s, old.ID, s.Peers.Release)
			s.Nodes[old.ID] = old
			time.Sleep(5 * time.Second)
		}

		s.AwaitSwept()
		s.WantRecords("a", 0, 30)
		if got := buckettest.Names(t, s.Bucket.Bucket, cloneguard.Prefix(id), ""); len(got) > 0 {
			t.Errorf("a leader took its successor for a copy: %q", got)
		}
	})
}

func cut(s archivetest.TieredSite, id string, set func(from, to string)) {
	for _, other := range slices.DeleteFunc(slices.Clone(s.IDs), func(other string) bool { return other == id }) {
		set(id, other)
		set(other, id)
	}
}
