package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// no single mistake deletes the only copy.

func newFolder(s archivetest.TieredSite) bucket.Bucket {
	b, err := bucket.Open("file://" + s.T.TempDir())
	s.Check(err)
	return b
}

func TestAnotherBucketGetsNoRecords(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		other := newFolder(s)
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.Restart()
		s.Write("a", 5, 1000)
		time.Sleep(archivetest.Keep)
		s.AwaitError("is not the one with this cluster's old records")
		if got, p := buckettest.Names(t, other, "tier/", ""), s.Partition("a"); len(got) > 0 || p.Local() != 20 {
			t.Errorf("the other bucket has %q, and the partition is %+v", got, p)
		}

		s.Change = nil
		s.Restart()
		s.AwaitMoved("a")
		s.WantRecords("a", 0, 25)
	})
}

// The marker was copied, too, and the settings look the same.
func TestALeaderWithACopyOfTheBucketMovesNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s, dir := archivetest.StartTiered(t, 3), t.TempDir()
		s.Check(os.CopyFS(filepath.Join(dir, "tier"), os.DirFS(s.Path("tier"))))
		other, err := bucket.Open("file://" + dir)
		s.Check(err)
		id := s.Followers()[0].ID
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.Stop(id)
		s.Start(id)
		s.Check(admin.New(s.Client).Cluster().TransferLeader(t.Context(), id))
		s.Write("a", 5, 1000)
		s.Purge("a", 5)
		time.Sleep(archivetest.Keep)
		s.WantRecords("a", 5, 25)
		s.AwaitError("only 1 of 3 voters")

		if text := s.Status().Error; !strings.Contains(text, "the wrong bucket") {
			t.Errorf("the archive has the error %q", text)
		}

		// What this node cannot read is no loss.
		s.Check(os.Remove(filepath.Join(dir, s.NewestObject("b"))))
		b := s.Partition("b")
		err = s.Leader().Replica.ConfirmLoss(t.Context(), &b, topic.OffsetRange{End: 20})
		if !strings.Contains(fmt.Sprint(err), "only 1 of 3 voters") {
			t.Errorf("the node with the copy confirms a loss with %v", err)
		}
	})
}

// The leader has proved before that it shares the bucket. Then its objects go to the folder below a mount point.
func TestEveryOffloadNeedsAMajorityThatFindsIt(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.NewSite(t, 3)}
		mounts := map[string]*archivetest.FaultyBucket{}
		for _, id := range s.IDs {
			mounts[id] = archivetest.NewFaultyBucket(s.Bucket, s.Folder)
		}
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = mounts[o.ID] }
		s.Start(s.IDs...)
		s.Create("a", archivetest.MoveSoon)
		s.Write("a", 5, 1000)
		s.AwaitMoved("a")

		objects := filepath.Dir(s.NewestObject("a"))
		for _, n := range s.Followers() {
			mounts[n.ID].SetFault(func(_ context.Context, r archivetest.Request) error {
				if r.Is("get", objects) {
					return bucket.ErrNotFound
				}
				return r.Do()
			})
		}
		s.Write("a", 5, 1000)
		s.AwaitError("only 1 of 3 voters")
		if end := s.Partition("a").Tier.End; end != 5 {
			t.Errorf("the disks have dropped the records up to %d", end)
		}

		mounts[s.Followers()[0].ID].SetFault(nil)
		s.AwaitMoved("a")
	})
}

func TestWithoutOldRecordsTheTierFollowsTheArchive(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.Purge("a", 20)
		s.Remove("b")
		other := newFolder(s)
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.Restart()
		s.Write("a", 5, 1000)
		s.AwaitMoved("a")
		s.Change = nil
		s.Restart()
		s.Write("a", 5, 1000)
		time.Sleep(archivetest.Keep / 2)
		s.AwaitError("is not the one")
		if s.Partition("a").Tier.End != 25 {
			t.Errorf("the tier is in two buckets: %+v", s.Partition("a").Tier)
		}
	})
}

func TestDeletedRecordsAreSweptWhenTheirBucketComesBack(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		time.Sleep(archivetest.Keep / 2)
		s.Remove("a")
		s.Remove("b")
		s.Check(os.Rename(s.Path("tier"), s.Path("away")))
		time.Sleep(archivetest.Keep)
		s.AwaitError("is not the one")
		s.Check(os.Rename(s.Path("away"), s.Path("tier")))
		s.AwaitSwept()
	})
}

func TestAFolderThatOnlyTheLeaderSeesGetsNoRecords(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.NewSite(t, 3)}
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = newFolder(s) }
		s.Start(s.IDs...)
		s.Create("a", archivetest.MoveSoon)
		s.Write("a", 5, 1000)

		for range 2 {
			s.AwaitError("only 1 of 3 voters")
			time.Sleep(archivetest.Keep / 2)
			s.Check(admin.New(s.Client).Cluster().TransferLeader(t.Context(), s.Followers()[0].ID))
			time.Sleep(time.Second)
		}

		if p := s.Partition("a"); p.Tier != nil {
			t.Fatalf("the records have moved: %+v", p.Tier)
		}

		s.Change = nil
		for _, id := range s.IDs {
			s.Stop(id)
			s.Start(id)
		}

		s.AwaitMoved("a")
		s.WantRecords("a", 0, 5)
	})
}

// writesOnlyItsOwn fails the test if a cluster changes an object of another one.
func writesOnlyItsOwn(s archivetest.TieredSite) {
	id := s.View().ClusterID()
	s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
		own := strings.HasPrefix(strings.TrimPrefix(r.Name, "tier/"), id+"/") ||
			strings.HasPrefix(r.Name, tier.AncestryPrefix+id+"/")
		if !own && r.Verb != "get" && r.Verb != "list" {
			s.T.Errorf("%s %s", r.Verb, r.Name)
		}
		return r.Do()
	})
}

// The trap: two clusters write to one bucket after a recovery. Even the old archive is deleted here.
func TestARehearsalChangesNothingOfTheOldCluster(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		id, rehearsal := s.View().ClusterID(), s.Restore(false)
		writesOnlyItsOwn(rehearsal)
		rehearsal.WantRecords("a", 0, 20)
		rehearsal.AwaitAdvice("may delete records that yours reads")
		s.Stop("n1")
		s.Check(os.RemoveAll(s.Path(id)))
		rehearsal.Purge("a", 5)
		rehearsal.Remove("b")
		rehearsal.Write("a", 5, 1000)
		time.Sleep(archivetest.SweptWithin)
		rehearsal.WantRecords("a", 5, 25)
		s.Start("n1")
		s.WantRecords("a", 0, 20)
		s.WantRecords("b", 0, 20)
	})
}

// The old cluster is a single node, so no fence reaches it.
func TestOneOfTwoRestoresTakesOverTheObjects(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		old := archivetest.StartTiered(t, 0)
		id, objects := old.View().ClusterID(), old.Needed(old.View())
		heir, other := old.Restore(false), old.Restore(false)
		heir.Fence()
		other.Fence()
		time.Sleep(3 * time.Second)
		if strings.Contains(heir.Advice(), "has taken them over") {
			heir, other = other, heir
		}
		heir.AwaitAdvice("the archive of cluster " + id + " may need them")
		other.AwaitAdvice("has taken them over")
		writesOnlyItsOwn(other)
		for _, s := range []archivetest.TieredSite{old, other} {
			s.Remove("a")
			s.Remove("b")
		}
		heir.Remove("b")
		time.Sleep(archivetest.SweptWithin)
		old.AwaitError("has taken over tiered storage")
		heir.WantKept(objects)

		heir.Restart() // a new leader knows the advice before its first sweep
		time.Sleep(3 * time.Second)
		if advice := heir.Advice(); !strings.Contains(advice, "delete its directory "+id+"/") {
			t.Errorf("the advice is %q", advice)
		}
		old.Stop("n1")
		heir.Check(os.RemoveAll(heir.Path(id)))
		heir.AwaitSwept(id)
		heir.WantRecords("a", 0, 20)
	})
}

func unfence(s archivetest.TieredSite, by archivetest.TieredSite) {
	s.Propose(state.Encode(&state.AddFence{Fence: protocol.Fence{Old: s.View().ClusterID(), New: by.View().ClusterID(),
		Epoch: uint32(by.View().Epoch())}}))
	time.Sleep(2 * time.Second)
	s.Propose(state.Encode(&state.Unfence{}))
	s.Client = nil
}

func TestUndoingAFenceTakesTheObjectsBack(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		old := archivetest.StartTiered(t, 0)
		id, heir := old.View().ClusterID(), old.Restore(false)
		heir.Fence()
		heir.AwaitAdvice("may need them")
		heir.Remove("a")
		unfence(old, heir)
		time.Sleep(5 * time.Second)
		old.Stop("n1")
		old.Check(os.RemoveAll(old.Path(id))) // as the advice has said
		time.Sleep(archivetest.SweptWithin)
		old.Start("n1")
		old.WantRecords("a", 0, 20)
		old.Remove("b")
		old.AwaitSwept()

		old.AwaitArchived()
		next := old.Restore(false)
		next.Fence()
		next.AwaitAdvice("may need them")
		old.AwaitError("has taken over tiered storage")
	})
}

func TestUndoingAFenceNamesWhatIsMissing(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		old := archivetest.StartTiered(t, 0)
		id, heir := old.View().ClusterID(), old.Restore(false)
		old.Stop("n1")
		old.Check(os.RemoveAll(old.Path(id)))
		heir.Fence()
		heir.Remove("b")
		heir.AwaitSwept(id)
		old.Start("n1")
		unfence(old, heir)
		old.AwaitError("topic b, partition 0")
		if text := old.TierStatus().Error; !strings.Contains(text, tier.Prefix(id)) || !strings.Contains(text, "give-up") {
			t.Errorf("the error is %q", text)
		}

		old.WantRecords("a", 0, 20)
		old.Purge("b", 20)
		old.AwaitSwept()
	})
}

// Somebody with the bucket's secret, such as a revoked node, writes what it likes, and deletes the old bases.
func TestForgedObjectsMakeNoSweepDeleteRecords(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.GuardRestores(nil)
		id, a := s.View().ClusterID(), s.Partition("a").ID
		s.Remove("b")
		time.Sleep(archivetest.Keep / 2)
		for _, file := range s.Objects("base") {
			s.Check(os.Remove(file))
		}
		s.Forge(archive.BasePrefix(id)+"-stray", archive.Base{Index: 1 << 40, From: 1 << 40}.Name(id),
			tier.Name(0, tierstate.TierObject{Cluster: id, At: 1}), tier.Name(a, tierstate.TierObject{Cluster: id, At: 1}),
			tier.Name(a+100, tierstate.TierObject{Cluster: id}), tier.Name(a, tierstate.TierObject{Cluster: "other"}))
		s.AwaitCloneConflict()
		s.Resume()
		s.AwaitSwept()

		claim := tier.SuccessorPrefix(id) + fmt.Sprintf("%010d", 99)
		buckettest.Put(t, s.Bucket.Bucket, claim, []byte("thief"))
		s.AwaitError(`cluster "thief" has taken over`)
		s.Write("a", 5, 1000)
		s.AwaitMoved("a")
		s.Check(os.Remove(s.Path(claim)))
		s.AwaitSwept()
		s.WantRecords("a", 0, 25)
	})
}

func TestADeletedArchiveShortensNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.GuardRestores(nil)
		s.Remove("b")
		time.Sleep(archivetest.Keep / 2)
		synctest.Wait()
		s.Check(os.RemoveAll(s.Path(s.View().ClusterID())))
		s.AwaitSwept()
		s.Restore(false).WantRecords("a", 0, 20)
	})
}

func TestNeededObjectsStayLockedAndLockedGarbageWaits(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		objects, l := s.Needed(s.View()), &archivetest.LockingBucket{FaultyBucket: s.Bucket}
		s.Remove("b")
		s.Change = func(o *node.Options) { o.Replica.Archive.Bucket = l }
		s.Restart()
		s.Bucket.SetFault(archivetest.Locked("tier/"))
		time.Sleep(archivetest.SweptWithin)
		needed := append(s.Needed(s.View()), tier.MarkerName(s.View().Tiering().ID))
		for _, name := range append(objects, needed...) {
			if _, extended := l.Extended.Load(name); extended != slices.Contains(needed, name) {
				t.Errorf("the lock of %s is extended: %v", name, extended)
			}
		}

		if status := s.TierStatus(); status.Error != "" {
			t.Errorf("the status is %+v", status)
		}

		s.Bucket.SetFault(nil)
		s.AwaitSwept()
	})
}

func TestRecordsStayLocalWhileTheBucketReturnsOtherBytes(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		objects := filepath.Dir(s.Needed(s.View())[0])
		s.Bucket.SetFault(func(_ context.Context, r archivetest.Request) error {
			err := r.Do()
			if err == nil && r.Is("put", objects) {
				err = flip(s.Path(r.Name))
			}
			return err
		})

		s.Write("a", 5, 1000)
		s.AwaitError("other bytes")
		if s.Partition("a").Tier.End != 20 {
			t.Errorf("the tier is %+v", s.Partition("a").Tier)
		}

		s.Bucket.SetFault(nil)
		s.AwaitMoved("a")
		s.AwaitSwept()
		s.WantRecords("a", 0, 25)
	})
}

// flip changes the first byte of a file, or changes it back.
func flip(file string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	b[0] ^= 1
	return os.WriteFile(file, b, 0o600)
}

func TestAnOpenLossKeepsAllObjectsOfItsPartition(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		deleted, ofB := s.NewestObject("a"), s.NewestObject("b")
		s.Write("a", 5, 1000)
		s.AwaitMoved("a")
		s.Check(os.Remove(s.Path(s.NewestObject("a"))))

		s.Restart()
		s.Purge("a", 20)
		s.Remove("b")
		s.Write("a", 5, 1000)
		s.AwaitMoved("a")
		time.Sleep(archivetest.SweptWithin)

		s.AwaitError("topic a, partition 0: the offsets 20-24")
		if missing := s.Missing([]string{deleted, ofB}); !slices.Equal(missing, []string{ofB}) {
			t.Errorf("these are deleted: %q; want the object of b", missing)
		}

		s.Check(admin.New(s.Connect()).Cluster().GiveUpRecords(t.Context(), "a", 0, 20, 24))
		s.Until("the sweep", func() bool { return len(s.Missing([]string{deleted})) == 1 && s.TierStatus().Error == "" })
	})
}

// A sweep reads each of these objects with a chance of 44%.
func TestDamageThatASweepHasFoundStaysReported(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		s.Write("a", 1, 800_000)
		s.AwaitMoved("a")
		damaged := s.NewestObject("a")
		s.Check(flip(s.Path(damaged)))
		for i := 0; i < 3000 && !strings.Contains(s.TierStatus().Error, damaged); i++ {
			time.Sleep(time.Second)
		}

		for range 60 {
			time.Sleep(time.Second)
			if !strings.Contains(s.TierStatus().Error, damaged) {
				t.Fatalf("the status is %+v", s.TierStatus())
			}
		}

		s.Check(flip(s.Path(damaged)))
		s.Until("the error to end", func() bool { return s.TierStatus().Error == "" })
	})
}
