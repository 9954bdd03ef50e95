package integration

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// rehearse restores a cluster, which then offloads records of its own.
func rehearse(s archivetest.TieredSite) archivetest.TieredSite {
	s.AwaitArchived()
	restored := s.Restore(false)
	restored.Write("a", 5, 1000)
	restored.AwaitMoved("a")
	restored.AwaitArchived()

	return restored
}

func wantRemovalRefused(s archivetest.TieredSite, cluster string, withArchive bool, reason string) {
	s.T.Helper()
	deleted, err := admin.New(s.Connect()).Cluster().RemoveObjectsOf(s.T.Context(), cluster, withArchive)
	if deleted > 0 || !strings.Contains(fmt.Sprint(err), reason) {
		s.T.Fatalf("removing %s deletes %d objects and ends with %v, want %q", cluster, deleted, err, reason)
	}
}

func removeObjectsOf(s archivetest.TieredSite, cluster string) {
	s.T.Helper()
	_, err := admin.New(s.Connect()).Cluster().RemoveObjectsOf(s.T.Context(), cluster, true)
	s.Check(err)

	if slices.ContainsFunc(s.AllObjects(), func(name string) bool { return strings.Contains(name, cluster) }) {
		s.T.Fatalf("objects of %s are left: %q", cluster, s.AllObjects())
	}
}

func TestOnlyWhatNobodyNeedsCanBeRemoved(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartTiered(t, 0)
		child, sibling, stranger := rehearse(s), rehearse(s), s.Sibling()
		grandchild := rehearse(child)
		stranger.Start("n1")
		stranger.AwaitArchived()

		childID := child.ClusterID()
		grandchildID := grandchild.ClusterID()
		strangerID := stranger.ClusterID()
		for _, id := range []string{childID, grandchildID, sibling.ClusterID()} {
			s.AwaitAdvice("waxwing tier rm " + id)
		}

		for _, other := range []archivetest.TieredSite{child, grandchild, stranger} {
			other.Stop("n1")
		}
		wantRemovalRefused(s, grandchildID, true, "may still run")
		time.Sleep(archivetest.Keep + time.Second)

		wantRemovalRefused(s, sibling.ClusterID(), true, "may still run") // It is idle.
		wantRemovalRefused(s, s.ClusterID(), true, "to which you are connected")
		wantRemovalRefused(s, strangerID, true, "related")
		wantRemovalRefused(s, childID, true, "first run: waxwing tier rm "+grandchildID)
		wantRemovalRefused(s, grandchildID, false, "--with-archive")
		for _, odd := range []string{"", "tier", "marker", "..", "MISTYPED"} {
			wantRemovalRefused(s, odd, true, "the objects of that cluster stay")
		}
		wantRemovalRefused(sibling, s.ClusterID(), true, "your cluster was restored from that one")
		wantRemovalRefused(sibling, grandchildID, true, "has not replaced")

		s.Bucket.SetFault(archivetest.Locked(grandchildID))
		wantRemovalRefused(s, grandchildID, true, "when the locks have ended")
		s.Bucket.SetFault(nil)

		removeObjectsOf(s, grandchildID)
		removeObjectsOf(s, childID)
		s.Until("the advice to end", func() bool { return len(s.TierStatus().Advice) == 1 })
		s.WantRecords("a", 0, 20)
		sibling.WantRecords("a", 0, 25)
	})
}

func TestTwoRestoresWithoutAFenceLeaveNothingBehind(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		first := archivetest.StartTiered(t, 0)
		second, abandoned := rehearse(first), rehearse(first)
		third := rehearse(second)
		firstID := first.ClusterID()
		secondID := second.ClusterID()
		abandonedID := abandoned.ClusterID()
		for _, old := range []archivetest.TieredSite{first, second, abandoned} {
			old.Stop("n1")
		}

		third.Remove("b")
		third.Fence()
		third.AwaitAdvice("delete its directory " + secondID)
		third.AwaitAdvice("waxwing cluster fence --old " + firstID)

		third.Check(admin.New(third.Connect()).Cluster().FenceAncestor(t.Context(), firstID))
		third.AwaitAdvice("waxwing tier rm " + abandonedID)
		third.Check(os.RemoveAll(third.Path(firstID)))
		third.Check(os.RemoveAll(third.Path(secondID)))
		third.AwaitSwept(firstID, secondID)

		removeObjectsOf(third, abandonedID)
		third.Until("the advice to end", func() bool { return third.Advice() == "" })
		third.WantRecords("a", 0, 30)
	})
}

func TestAClusterWithoutATierRemovesItsRehearsal(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		rehearsal := s.Restore(false)
		rehearsal.AwaitArchived()
		id := rehearsal.ClusterID()
		time.Sleep(2 * archivetest.Keep)
		wantRemovalRefused(s, id, true, "may still run")
		rehearsal.Stop("n1")

		s.AwaitAdvice("waxwing tier rm " + id)
		time.Sleep(archivetest.Keep + time.Second)
		removeObjectsOf(s, id)
		s.AwaitComplete()
	})
}
