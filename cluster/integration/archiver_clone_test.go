package integration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// forbidDeletions fails the test if this cluster deletes anything, until another fault is set.
func forbidDeletions(s archivetest.TieredSite) {
	s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
		if r.Verb == "delete" {
			s.T.Errorf("%s is deleted", r.Name)
		}
		return r.Do()
	})
}

func TestACloneStopsOnlyDeletionsUntilTheOriginalResumes(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, otherCA := range map[string]bool{"same CA": false, "other CA": true} {
		t.Run(name, func(t *testing.T) {
			if !otherCA {
				suite.Need(t, suite.Full)
			}
			synctest.Test(t, func(t *testing.T) { runBesideClone(t, otherCA) })
		})
	}
}

func runBesideClone(t *testing.T, otherCA bool) {
	s := archivetest.StartTiered(t, 0)
	locks := &archivetest.LockingBucket{FaultyBucket: s.Bucket}
	s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = locks }
	s.Restart()
	if err := admin.New(s.Connect()).Cluster().ResumeDeletions(t.Context()); !errors.Is(err, client.ErrConflict) {
		t.Errorf("resuming without a conflict gives %v", err)
	}

	clone := s.Clone(otherCA)
	forbidDeletions(clone)
	clone.Start("n1")
	clone.Remove("b")
	clone.Write("a", 60, 100) // It gets far ahead.
	s.AwaitCloneConflict()
	clone.AwaitCloneConflict()
	forbidDeletions(s)

	s.Restart()
	s.Purge("a", 5)
	s.Write("a", 5, 1000)
	s.AwaitMoved("a")
	time.Sleep(archivetest.SweptWithin)
	if _, extended := locks.Extended.Load(s.NewestObject("a")); !extended {
		t.Error("the lock of a new object is not extended")
	}

	// The original stays restorable meanwhile.
	s.AwaitArchived()
	ofClone := archive.WriterSuffix(clone.Writer())
	s.Forged = []string{ofClone}
	s.Verify(s.Status().Restorable)
	s.Forged = nil

	// Neither gets away with it while the other one runs.
	clone.Resume()
	clone.AwaitCloneConflict()
	s.Resume()
	s.AwaitCloneConflict()

	clone.Stop("n1")
	s.Resume()
	s.Bucket.SetFault(nil)
	s.AwaitSwept()
	s.Until("the objects of the clone to go", func() bool {
		return !slices.ContainsFunc(s.AllObjects(), func(name string) bool {
			return strings.HasSuffix(name, ofClone) || strings.Contains(name, "/doubt/")
		})
	})
	s.AwaitComplete()
	s.WantRecords("a", 5, 25)
	s.WantRecords("b", 0, 20)
}

// The bucket has the only copy of the entries that the old folder lacks.
func TestAnOldCopyOfTheDataFolderKeepsTheNewerHistory(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		old := s.Clone(false)
		s.Publish(20)
		s.AwaitComplete()
		s.Stop("n1")

		forbidDeletions(old)
		old.Start("n1")
		old.AwaitCloneConflict()
		old.Publish(40)
		old.Restart() // Now it is ahead of the archive.
		old.Work(archivetest.Keep + archivetest.Keep/2)
		old.AwaitCloneConflict()
		old.AwaitArchived()

		_, err := old.Catalog().Choose(t.Context(), "")
		if !errors.Is(err, archive.ErrHistories) {
			t.Fatalf("a restore gets %v", err)
		}
		for _, line := range strings.Split(err.Error(), "\n")[1:] {
			history, err := old.Catalog().Choose(t.Context(), strings.Fields(line)[1])
			old.Check(err)
			latest, err := history.Latest()
			old.Check(err)
			_, err = recovery.VerifyArchive(t.Context(), recovery.ArchiveOptions{Catalog: history, Index: latest})
			old.Check(err)
		}
	})
}

func TestAnyUnexplainedObjectStopsDeletions(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		id := s.View().ClusterID()

		for _, name := range []string{
			id + "/README",
			id + "/zzz",
			archive.LogPrefix(id) + "stray",
			archive.SegmentPrefix(id) + "stray",
			archive.Base{Index: 1, From: 1, Writer: 1}.Name(id),
			archive.Log{First: 1 << 40, Last: 1 << 40, Writer: s.Writer()}.Name(id),
			tier.Prefix(id) + "stray",
			tier.Name(s.Partition("a").ID, tierstate.TierObject{Cluster: id, At: 1, Writer: 1}),
		} {
			time.Sleep(time.Second)
			s.Forge(name)
			s.AwaitError(name)
			s.AwaitCloneConflict()

			forbidDeletions(s)
			s.Work(archivetest.Keep / 2)
			s.Resume()
			s.Bucket.SetFault(nil)
		}

		s.AwaitComplete()
		s.WantRecords("a", 0, 20)
	})
}

// While a rotation waits for the disk, the state already shows its entry, and the name of an upload has that index.
func TestAnUploadDuringASlowApplyIsNotForeign(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 0)

		// A base uploads its segments one by one, and only the first has its name before the rotation begins.
		release := make(chan struct{})
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			if r.Is("put", "segment") {
				<-release
			}
			return r.Do()
		})
		for range 3 {
			s.Publish(1)
			s.Rotate()
		}
		time.Sleep(archivetest.Keep / 4)

		s.Publish(1)
		failpoint.Arm("segment.rotate", failpoint.Hang, 1)
		defer failpoint.Disarm()
		replica := s.AwaitLeader().Replica
		go func() { _ = replica.Rotate(t.Context()) }() // It may time out.
		synctest.Wait()

		close(release)
		time.Sleep(archivetest.Keep / 8) // two sweeps
		failpoint.Release()

		s.AwaitComplete()
		if markers := s.Objects("doubt"); len(markers) > 0 {
			t.Errorf("the cluster takes itself for a clone: %v", markers)
		}
	})
}

// The original sweeps only every quarter of an hour, and gives the clone nothing to find.
func TestAQuietOriginalStopsAHastyClone(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.NewSite(t, 0)}
		s.Change = func(o *node.Options) { o.Replica.Archive.Keep = 7 * 24 * time.Hour }
		s.Start("n1")
		s.Create("a", archivetest.MoveSoon)
		s.Write("a", 20, 1000)
		s.AwaitMoved("a")
		time.Sleep(2 * archivetest.Keep)

		clone := s.Clone(false)
		forbidDeletions(clone)
		clone.Start("n1")
		clone.Remove("a")
		time.Sleep(archivetest.SweptWithin)

		if _, err := s.Catalog().Choose(t.Context(), ""); !errors.Is(err, archive.ErrHistories) || !s.HasCloneConflict() {
			t.Errorf("a restore gets %v, and the status is %+v", err, s.Status())
		}
	})
}

func TestAStrayClaimStopsNoLocks(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.Forge(tier.SuccessorPrefix(s.ClusterID()) + "README")
		locks := &archivetest.LockingBucket{FaultyBucket: s.Bucket}
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = locks }
		s.Restart()

		s.AwaitError("is not a valid claim")
		s.Until("the lock", func() bool {
			_, extended := locks.Extended.Load(s.NewestObject("a"))
			return extended
		})
	})
}
