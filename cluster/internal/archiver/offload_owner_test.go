package archiver_test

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
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

// no single mistake deletes the only copy.

func (t tiered) newFolder() bucket.Bucket {
	b, err := bucket.Open("file://" + t.t.TempDir())
	t.check(err)
	return b
}

func TestAnotherBucketGetsNoRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		other := s.newFolder()
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.restart()
		s.write("a", 5, 1000)
		time.Sleep(keep)
		s.awaitError("is not the one with this cluster's old records")
		if got, p := buckettest.Names(t, other, "tier/", ""), s.partition("a"); len(got) > 0 || p.Local() != 20 {
			t.Errorf("the other bucket has %q, and the partition is %+v", got, p)
		}

		s.change = nil
		s.restart()
		s.awaitMoved("a")
		s.wantRecords("a", 0, 25)
	})
}

// The marker was copied, too, and the settings look the same.
func TestALeaderWithACopyOfTheBucketMovesNothing(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s, dir := startTiered(t, 3), t.TempDir()
		s.check(os.CopyFS(filepath.Join(dir, "tier"), os.DirFS(s.path("tier"))))
		other, err := bucket.Open("file://" + dir)
		s.check(err)
		id := s.Followers()[0].ID
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.Stop(id)
		s.Start(id)
		s.check(s.client.Cluster().TransferLeader(t.Context(), id))
		s.write("a", 5, 1000)
		s.purge("a", 5)
		time.Sleep(keep)
		s.wantRecords("a", 5, 25)
		s.awaitError("only 1 of 3 voters")

		if text := s.status().Error; !strings.Contains(text, "the wrong bucket") {
			t.Errorf("the archive has the error %q", text)
		}

		// What this node cannot read is no loss.
		s.check(os.Remove(filepath.Join(dir, s.newestObject("b"))))
		b := s.partition("b")
		err = s.Leader().Replica.ConfirmLoss(t.Context(), &b, state.OffsetRange{End: 20})
		if !strings.Contains(fmt.Sprint(err), "only 1 of 3 voters") {
			t.Errorf("the node with the copy confirms a loss with %v", err)
		}
	})
}

// The leader has proved before that it shares the bucket. Then its objects go to the folder below a mount point.
func TestEveryOffloadNeedsAMajorityThatFindsIt(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := tiered{newSite(t, 3)}
		mounts := map[string]*faulty{}
		for _, id := range s.IDs {
			mounts[id] = &faulty{Bucket: s.bucket, folder: s.folder, counts: map[string]int{}}
		}
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = mounts[o.ID] }
		s.Start(s.IDs...)
		s.create("a", moveSoon)
		s.write("a", 5, 1000)
		s.awaitMoved("a")

		objects := filepath.Dir(s.newestObject("a"))
		for _, n := range s.Followers() {
			mounts[n.ID].set(func(_ context.Context, r request) error {
				if r.is("get", objects) {
					return bucket.ErrNotFound
				}
				return r.do()
			})
		}
		s.write("a", 5, 1000)
		s.awaitError("only 1 of 3 voters")
		if end := s.partition("a").Tier.End; end != 5 {
			t.Errorf("the disks have dropped the records up to %d", end)
		}

		mounts[s.Followers()[0].ID].set(nil)
		s.awaitMoved("a")
	})
}

func TestWithoutOldRecordsTheTierFollowsTheArchive(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.purge("a", 20)
		s.remove("b")
		other := s.newFolder()
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = other }
		s.restart()
		s.write("a", 5, 1000)
		s.awaitMoved("a")
		s.change = nil
		s.restart()
		s.write("a", 5, 1000)
		time.Sleep(keep / 2)
		s.awaitError("is not the one")
		if s.partition("a").Tier.End != 25 {
			t.Errorf("the tier is in two buckets: %+v", s.partition("a").Tier)
		}
	})
}

func TestDeletedRecordsAreSweptWhenTheirBucketComesBack(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		time.Sleep(keep / 2)
		s.remove("a")
		s.remove("b")
		s.check(os.Rename(s.path("tier"), s.path("away")))
		time.Sleep(keep)
		s.awaitError("is not the one")
		s.check(os.Rename(s.path("away"), s.path("tier")))
		s.awaitSwept()
	})
}

func TestAFolderThatOnlyTheLeaderSeesGetsNoRecords(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := tiered{newSite(t, 3)}
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = s.newFolder() }
		s.Start(s.IDs...)
		s.create("a", moveSoon)
		s.write("a", 5, 1000)

		for range 2 {
			s.awaitError("only 1 of 3 voters")
			time.Sleep(keep / 2)
			s.check(s.client.Cluster().TransferLeader(t.Context(), s.Followers()[0].ID))
			time.Sleep(time.Second)
		}

		if p := s.partition("a"); p.Tier != nil {
			t.Fatalf("the records have moved: %+v", p.Tier)
		}

		s.change = nil
		for _, id := range s.IDs {
			s.Stop(id)
			s.Start(id)
		}

		s.awaitMoved("a")
		s.wantRecords("a", 0, 5)
	})
}

// writesOnlyItsOwn fails the test if a cluster changes an object of another one.
func (t tiered) writesOnlyItsOwn() {
	id := t.view().ClusterID()
	t.bucket.set(func(_ context.Context, r request) error {
		own := strings.HasPrefix(strings.TrimPrefix(r.name, "tier/"), id+"/") ||
			strings.HasPrefix(r.name, tier.LineagePrefix+id+"/")
		if !own && r.verb != "get" && r.verb != "list" {
			t.t.Errorf("%s %s", r.verb, r.name)
		}
		return r.do()
	})
}

// The trap: two clusters write to one bucket after a recovery. Even the old archive is deleted here.
func TestARehearsalChangesNothingOfTheOldCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		id, rehearsal := s.view().ClusterID(), s.restore(false)
		rehearsal.writesOnlyItsOwn()
		rehearsal.wantRecords("a", 0, 20)
		rehearsal.awaitAdvice("only as long as that one keeps them")
		s.Stop("n1")
		s.check(os.RemoveAll(s.path(id)))
		rehearsal.purge("a", 5)
		rehearsal.remove("b")
		rehearsal.write("a", 5, 1000)
		time.Sleep(sweptWithin)
		rehearsal.wantRecords("a", 5, 25)
		s.Start("n1")
		s.wantRecords("a", 0, 20)
		s.wantRecords("b", 0, 20)
	})
}

// The old cluster is a single node, so no fence reaches it.
func TestOneOfTwoRestoresTakesOverTheObjects(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		old := startTiered(t, 0)
		id, objects := old.view().ClusterID(), old.needed(old.view())
		heir, other := old.restore(false), old.restore(false)
		heir.fence()
		other.fence()
		time.Sleep(3 * time.Second)
		if strings.Contains(heir.advice(), "has taken them over") {
			heir, other = other, heir
		}
		heir.awaitAdvice("the archive of cluster " + id + " may need them")
		other.awaitAdvice("has taken them over")
		other.writesOnlyItsOwn()
		for _, s := range []tiered{old, other} {
			s.remove("a")
			s.remove("b")
		}
		heir.remove("b")
		time.Sleep(sweptWithin)
		old.awaitError("has taken over the tier")
		heir.wantKept(objects)

		heir.restart() // a new leader knows the advice before its first sweep
		time.Sleep(3 * time.Second)
		if advice := heir.advice(); !strings.Contains(advice, "delete its folder "+id+"/") {
			t.Errorf("the advice is %q", advice)
		}
		old.Stop("n1")
		heir.check(os.RemoveAll(heir.path(id)))
		heir.awaitSwept(id)
		heir.wantRecords("a", 0, 20)
	})
}

func (t tiered) unfence(by tiered) {
	t.propose(state.Encode(&state.AddFence{Fence: protocol.Fence{Old: t.view().ClusterID(), New: by.view().ClusterID(),
		Epoch: uint32(by.view().Epoch())}}))
	time.Sleep(2 * time.Second)
	t.propose(state.Encode(&state.Unfence{}))
	t.client = nil
}

func TestUndoingAFenceTakesTheObjectsBack(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		old := startTiered(t, 0)
		id, heir := old.view().ClusterID(), old.restore(false)
		heir.fence()
		heir.awaitAdvice("may need them")
		heir.remove("a")
		old.unfence(heir)
		time.Sleep(5 * time.Second)
		old.Stop("n1")
		old.check(os.RemoveAll(old.path(id))) // as the advice has said
		time.Sleep(sweptWithin)
		old.Start("n1")
		old.wantRecords("a", 0, 20)
		old.remove("b")
		old.awaitSwept()

		old.awaitArchived()
		next := old.restore(false)
		next.fence()
		next.awaitAdvice("may need them")
		old.awaitError("has taken over the tier")
	})
}

func TestUndoingAFenceNamesWhatIsMissing(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		old := startTiered(t, 0)
		id, heir := old.view().ClusterID(), old.restore(false)
		old.Stop("n1")
		old.check(os.RemoveAll(old.path(id)))
		heir.fence()
		heir.remove("b")
		heir.awaitSwept(id)
		old.Start("n1")
		old.unfence(heir)
		old.awaitError("topic b, partition 0")
		if text := old.tierStatus().Error; !strings.Contains(text, tier.Prefix(id)) || !strings.Contains(text, "give-up") {
			t.Errorf("the error is %q", text)
		}

		old.wantRecords("a", 0, 20)
		old.purge("b", 20)
		old.awaitSwept()
	})
}

// Somebody with the bucket's secret, such as a revoked node, writes what it likes, and deletes the old bases.
func TestForgedObjectsMakeNoSweepDeleteRecords(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.guardRestores(nil)
		id, a := s.view().ClusterID(), s.partition("a").ID
		s.remove("b")
		time.Sleep(keep / 2)
		for _, file := range s.objects("base") {
			s.check(os.Remove(file))
		}
		s.forge(archive.BasePrefix(id)+"-stray", archive.Base{Index: 1 << 40, From: 1 << 40}.Name(id),
			tier.Name(0, state.TierObject{Cluster: id, At: 1}), tier.Name(a, state.TierObject{Cluster: id, At: 1}),
			tier.Name(a+100, state.TierObject{Cluster: id}), tier.Name(a, state.TierObject{Cluster: "other"}))
		s.awaitDoubt()
		s.resume()
		s.awaitSwept()

		claim := tier.HeirPrefix(id) + fmt.Sprintf("%010d", 99)
		buckettest.Put(t, s.bucket.Bucket, claim, []byte("thief"))
		s.awaitError(`cluster "thief" has taken over`)
		s.write("a", 5, 1000)
		s.awaitMoved("a")
		s.check(os.Remove(s.path(claim)))
		s.awaitSwept()
		s.wantRecords("a", 0, 25)
	})
}

func TestADeletedArchiveShortensNothing(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.guardRestores(nil)
		s.remove("b")
		time.Sleep(keep / 2)
		synctest.Wait()
		s.check(os.RemoveAll(s.path(s.view().ClusterID())))
		s.awaitSwept()
		s.restore(false).wantRecords("a", 0, 20)
	})
}

func TestNeededObjectsStayLockedAndLockedGarbageWaits(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		objects, l := s.needed(s.view()), &locking{faulty: s.bucket}
		s.remove("b")
		s.change = func(o *node.Options) { o.Replica.Archive.Bucket = l }
		s.restart()
		s.bucket.set(locked("tier/"))
		time.Sleep(sweptWithin)
		needed := append(s.needed(s.view()), tier.MarkerName(s.view().Tiering().ID))
		for _, name := range append(objects, needed...) {
			if _, extended := l.extended.Load(name); extended != slices.Contains(needed, name) {
				t.Errorf("the lock of %s is extended: %v", name, extended)
			}
		}

		if status := s.tierStatus(); status.Error != "" {
			t.Errorf("the status is %+v", status)
		}

		s.bucket.set(nil)
		s.awaitSwept()
	})
}

func TestRecordsStayLocalWhileTheBucketReturnsOtherBytes(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		objects := filepath.Dir(s.needed(s.view())[0])
		s.bucket.set(func(_ context.Context, r request) error {
			err := r.do()
			if err == nil && r.is("put", objects) {
				err = flip(s.path(r.name))
			}
			return err
		})

		s.write("a", 5, 1000)
		s.awaitError("other bytes")
		if s.partition("a").Tier.End != 20 {
			t.Errorf("the tier is %+v", s.partition("a").Tier)
		}

		s.bucket.set(nil)
		s.awaitMoved("a")
		s.awaitSwept()
		s.wantRecords("a", 0, 25)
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
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		deleted, ofB := s.newestObject("a"), s.newestObject("b")
		s.write("a", 5, 1000)
		s.awaitMoved("a")
		s.check(os.Remove(s.path(s.newestObject("a"))))

		s.restart()
		s.purge("a", 20)
		s.remove("b")
		s.write("a", 5, 1000)
		s.awaitMoved("a")
		time.Sleep(sweptWithin)

		s.awaitError("topic a, partition 0: the offsets 20-24")
		if missing := s.missing([]string{deleted, ofB}); !slices.Equal(missing, []string{ofB}) {
			t.Errorf("these are deleted: %q; want the object of b", missing)
		}

		s.check(s.native().Cluster().GiveUpRecords(t.Context(), "a", 0, 20, 24))
		s.until("the sweep", func() bool { return len(s.missing([]string{deleted})) == 1 && s.tierStatus().Error == "" })
	})
}

// A sweep reads each of these objects with a chance of 44%.
func TestDamageThatASweepHasFoundStaysReported(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		s.write("a", 1, 800_000)
		s.awaitMoved("a")
		damaged := s.newestObject("a")
		s.check(flip(s.path(damaged)))
		for i := 0; i < 3000 && !strings.Contains(s.tierStatus().Error, damaged); i++ {
			time.Sleep(time.Second)
		}

		for range 60 {
			time.Sleep(time.Second)
			if !strings.Contains(s.tierStatus().Error, damaged) {
				t.Fatalf("the status is %+v", s.tierStatus())
			}
		}

		s.check(flip(s.path(damaged)))
		s.until("the error to end", func() bool { return s.tierStatus().Error == "" })
	})
}
