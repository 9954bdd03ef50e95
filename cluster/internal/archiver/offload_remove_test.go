package archiver_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

func (t tiered) id() string { return t.view().ClusterID() }

// rehearse restores a cluster, which then offloads records of its own.
func (t tiered) rehearse() tiered {
	t.awaitArchived()
	restored := t.restore(false)
	restored.write("a", 5, 1000)
	restored.awaitMoved("a")
	restored.awaitArchived()

	return restored
}

func (t tiered) wantRemovalRefused(cluster string, withArchive bool, reason string) {
	t.t.Helper()
	deleted, err := t.native().Cluster().RemoveObjectsOf(t.t.Context(), cluster, withArchive)
	if deleted > 0 || !strings.Contains(fmt.Sprint(err), reason) {
		t.t.Fatalf("removing %s deletes %d objects and ends with %v, want %q", cluster, deleted, err, reason)
	}
}

func (t tiered) removeObjectsOf(cluster string) {
	t.t.Helper()
	_, err := t.native().Cluster().RemoveObjectsOf(t.t.Context(), cluster, true)
	t.check(err)

	if slices.ContainsFunc(t.allObjects(), func(name string) bool { return strings.Contains(name, cluster) }) {
		t.t.Fatalf("objects of %s are left: %q", cluster, t.allObjects())
	}
}

func TestOnlyWhatNobodyNeedsCanBeRemoved(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := startTiered(t, 0)
		child, sibling, stranger := s.rehearse(), s.rehearse(), s.sibling()
		grandchild := child.rehearse()
		stranger.Start("n1")
		stranger.awaitArchived()

		childID := child.id()
		grandchildID := grandchild.id()
		strangerID := stranger.id()
		for _, id := range []string{childID, grandchildID, sibling.id()} {
			s.awaitAdvice("waxwing tier rm " + id)
		}

		for _, other := range []tiered{child, grandchild, stranger} {
			other.Stop("n1")
		}
		s.wantRemovalRefused(grandchildID, true, "may still run")
		time.Sleep(keep + time.Second)

		s.wantRemovalRefused(sibling.id(), true, "may still run") // It is idle.
		s.wantRemovalRefused(s.id(), true, "it is this cluster")
		s.wantRemovalRefused(strangerID, true, "related")
		s.wantRemovalRefused(childID, true, "remove that one first")
		s.wantRemovalRefused(grandchildID, false, "--with-archive")
		for _, odd := range []string{"", "tier", "marker", "..", "MISTYPED"} {
			s.wantRemovalRefused(odd, true, "its objects stay")
		}
		sibling.wantRemovalRefused(s.id(), true, "this cluster comes from it")
		sibling.wantRemovalRefused(grandchildID, true, "has not replaced")

		s.bucket.set(locked(grandchildID))
		s.wantRemovalRefused(grandchildID, true, "when the locks have ended")
		s.bucket.set(nil)

		s.removeObjectsOf(grandchildID)
		s.removeObjectsOf(childID)
		s.until("the advice to end", func() bool { return len(s.tierStatus().Advice) == 1 })
		s.wantRecords("a", 0, 20)
		sibling.wantRecords("a", 0, 25)
	})
}

func TestTwoRestoresWithoutAFenceLeaveNothingBehind(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		first := startTiered(t, 0)
		second, abandoned := first.rehearse(), first.rehearse()
		third := second.rehearse()
		firstID := first.id()
		secondID := second.id()
		abandonedID := abandoned.id()
		for _, old := range []tiered{first, second, abandoned} {
			old.Stop("n1")
		}

		third.remove("b")
		third.fence()
		third.awaitAdvice("delete its folder " + secondID)
		third.awaitAdvice("waxwing cluster fence --old " + firstID)

		third.check(third.native().Cluster().FenceAncestor(t.Context(), firstID))
		third.awaitAdvice("waxwing tier rm " + abandonedID)
		third.check(os.RemoveAll(third.path(firstID)))
		third.check(os.RemoveAll(third.path(secondID)))
		third.awaitSwept(firstID, secondID)

		third.removeObjectsOf(abandonedID)
		third.until("the advice to end", func() bool { return third.advice() == "" })
		third.wantRecords("a", 0, 30)
	})
}

func TestAClusterWithoutATierRemovesItsRehearsal(t *testing.T) {
	lane.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		s := tiered{startSite(t, 0)}
		rehearsal := s.restore(false)
		rehearsal.awaitArchived()
		id := rehearsal.id()
		time.Sleep(2 * keep)
		s.wantRemovalRefused(id, true, "may still run")
		rehearsal.Stop("n1")

		s.awaitAdvice("waxwing tier rm " + id)
		time.Sleep(keep + time.Second)
		s.removeObjectsOf(id)
		s.awaitComplete()
	})
}
