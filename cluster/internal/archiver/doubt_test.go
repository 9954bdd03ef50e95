package archiver_test

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

// clone copies the data folder of a single node while that runs, and does not start the copy.
func (t tiered) clone(otherCA bool) tiered {
	pki := t.PKI
	if otherCA {
		pki = identitytest.New(t.t)
	}

	copied := &site{t: t.t, data: t.t.TempDir(), folder: t.folder, keys: t.keys, public: t.public}
	synctest.Wait()
	copyFolder(t.t, copied.data, t.data)

	return tiered{copied.open(0, pki)}
}

// copyFolder keeps the holes of Badger's files, which are huge while it runs.
func copyFolder(t *testing.T, to, from string) {
	if out, err := exec.Command("cp", "-R", from+"/.", to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func (t tiered) inDoubt() bool { return strings.Contains(t.status().Error, "waxwing archive resume") }

func (t tiered) awaitDoubt() {
	t.t.Helper()
	t.until("the doubt", t.inDoubt)
	if t.metric("waxwing_archive_failing") != 1 {
		t.t.Error("no alert is raised")
	}
}

func (t tiered) resume() {
	t.t.Helper()
	t.check(t.native().Cluster().ResumeDeletions(t.t.Context()))
}

func (t tiered) allObjects() []string {
	synctest.Wait()
	return buckettest.Names(t.t, t.bucket.Bucket, "", "")
}

// forbidDeletions fails the test if this cluster deletes anything, until another fault is set.
func (t tiered) forbidDeletions() {
	t.bucket.set(func(_ context.Context, r request) error {
		if r.verb == "delete" {
			t.t.Errorf("%s is deleted", r.name)
		}
		return r.do()
	})
}

func TestACloneStopsOnlyDeletionsUntilTheOriginalResumes(t *testing.T) {
	for name, otherCA := range map[string]bool{"same CA": false, "other CA": true} {
		t.Run(name, func(t *testing.T) {
			if !otherCA {
				lane.Slow(t)
			}
			synctest.Test(t, func(t *testing.T) { runBesideClone(t, otherCA) })
		})
	}
}

func runBesideClone(t *testing.T, otherCA bool) {
	s := startTiered(t, 0)
	locks := &locking{faulty: s.bucket}
	s.change = func(o *node.Options) { o.Replica.Archive.Bucket = locks }
	s.restart()
	if err := s.native().Cluster().ResumeDeletions(t.Context()); !errors.Is(err, client.ErrConflict) {
		t.Errorf("resuming without a doubt gives %v", err)
	}

	clone := s.clone(otherCA)
	clone.forbidDeletions()
	clone.Start("n1")
	clone.remove("b")
	clone.write("a", 60, 100) // It gets far ahead.
	s.awaitDoubt()
	clone.awaitDoubt()
	s.forbidDeletions()

	s.restart()
	s.purge("a", 5)
	s.write("a", 5, 1000)
	s.awaitMoved("a")
	time.Sleep(sweptWithin)
	if _, extended := locks.extended.Load(s.newestObject("a")); !extended {
		t.Error("the lock of a new object is not extended")
	}

	// The original stays restorable meanwhile.
	s.awaitArchived()
	ofClone := archive.WriterSuffix(clone.writer())
	s.forged = []string{ofClone}
	s.verify(s.status().Restorable)
	s.forged = nil

	// Neither gets away with it while the other one runs.
	clone.resume()
	clone.awaitDoubt()
	s.resume()
	s.awaitDoubt()

	clone.Stop("n1")
	s.resume()
	s.bucket.set(nil)
	s.awaitSwept()
	s.until("the objects of the clone to go", func() bool {
		return !slices.ContainsFunc(s.allObjects(), func(name string) bool {
			return strings.HasSuffix(name, ofClone) || strings.Contains(name, "/doubt/")
		})
	})
	s.awaitComplete()
	s.wantRecords("a", 5, 25)
	s.wantRecords("b", 0, 20)
}

// The bucket has the only copy of the entries that the old folder lacks.
func TestAnOldCopyOfTheDataFolderKeepsTheNewerHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tiered{startSite(t, 0)}
		old := s.clone(false)
		s.publish(20)
		s.awaitComplete()
		s.Stop("n1")

		old.forbidDeletions()
		old.Start("n1")
		old.awaitDoubt()
		old.publish(40)
		old.restart() // Now it is ahead of the archive.
		old.work(keep + keep/2)
		old.awaitDoubt()
		old.awaitArchived()

		_, err := old.catalog().Choose(t.Context(), "")
		if !errors.Is(err, archive.ErrHistories) {
			t.Fatalf("a restore gets %v", err)
		}
		for _, line := range strings.Split(err.Error(), "\n")[1:] {
			history, err := old.catalog().Choose(t.Context(), strings.Fields(line)[1])
			old.check(err)
			latest, err := history.Latest()
			old.check(err)
			_, err = recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: history, Index: latest})
			old.check(err)
		}
	})
}

func TestAnyUnexplainedObjectStopsDeletions(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		id := s.view().ClusterID()

		for _, name := range []string{
			id + "/README",
			id + "/zzz",
			archive.LogPrefix(id) + "stray",
			archive.SegmentPrefix(id) + "stray",
			archive.Base{Index: 1, From: 1, Writer: 1}.Name(id),
			archive.Log{First: 1 << 40, Last: 1 << 40, Writer: s.writer()}.Name(id),
			tier.Prefix(id) + "stray",
			tier.Name(s.partition("a").ID, state.TierObject{Cluster: id, At: 1, Writer: 1}),
		} {
			time.Sleep(time.Second)
			s.forge(name)
			s.awaitError(name)
			s.awaitDoubt()

			s.forbidDeletions()
			s.work(keep / 2)
			s.resume()
			s.bucket.set(nil)
		}

		s.awaitComplete()
		s.wantRecords("a", 0, 20)
	})
}

// The original sweeps only every quarter of an hour, and gives the clone nothing to find.
func TestAQuietOriginalStopsAHastyClone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tiered{newSite(t, 0)}
		s.change = func(o *node.Options) { o.Replica.Archive.Keep = 7 * 24 * time.Hour }
		s.Start("n1")
		s.create("a", moveSoon)
		s.write("a", 20, 1000)
		s.awaitMoved("a")
		time.Sleep(2 * keep)

		clone := s.clone(false)
		clone.forbidDeletions()
		clone.Start("n1")
		clone.remove("a")
		time.Sleep(sweptWithin)

		if _, err := s.catalog().Choose(t.Context(), ""); !errors.Is(err, archive.ErrHistories) || !s.inDoubt() {
			t.Errorf("a restore gets %v, and the status is %+v", err, s.status())
		}
	})
}

func TestAStrayClaimStopsNoLocks(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.forge(tier.HeirPrefix(s.id()) + "README")
		locks := &locking{faulty: s.bucket}
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = locks }
		s.restart()

		s.awaitError("is no claim")
		s.until("the lock", func() bool {
			_, extended := locks.extended.Load(s.newestObject("a"))
			return extended
		})
	})
}
