package cluster_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// away takes a part out of a data folder, as if its volume were not mounted: an empty folder is in its place. back
// undoes it.
func away(t *testing.T, dir, part string) (back func()) {
	t.Helper()
	name, kept := filepath.Join(dir, part), filepath.Join(t.TempDir(), part)
	info, err := os.Stat(name)
	if err := errors.Join(err, os.Rename(name, kept)); err != nil {
		t.Fatal(err)
	}
	if info.IsDir() {
		mkdir(t, dir, part)
	}

	return func() {
		if err := errors.Join(os.RemoveAll(name), os.Rename(kept, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestPartMissing takes each part out of the folder of a node of three: the node names the part and what to do, and
// does not start, so the other node gets no majority by it. With all parts it continues, and nothing is lost.
func TestPartMissing(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		_, p := f.startWithRecords()
		f.stopAll()
		for _, parts := range [][]string{{"raft"}, {"storage"}, {"raft", "storage"}, {"seal.key"}, {"node.json"},
			{"raft", "node.json"}} {
			var back []func()
			for _, part := range parts {
				back = append(back, away(t, f.dir("n1"), part))
			}

			_, err := f.open("n1")
			if !errors.Is(err, raftlog.ErrCorrupt) || !strings.Contains(err.Error(), parts[len(parts)-1]) &&
				!strings.Contains(err.Error(), parts[0]) {
				t.Fatalf("without %v: %v", parts, err)
			}
			if strings.Contains(parts[0], "raft") && len(parts) == 1 &&
				!strings.Contains(err.Error(), "mount it and start again") {
				t.Errorf("it does not say what to do: %v", err)
			}

			for _, undo := range back {
				undo()
			}
		}

		f.startAll()
		f.ready(f.ids...).fill(t, p, 20, 25)
		f.same()
		for _, m := range f.nodes {
			m.holds(t, p, 25)
		}
	})
}

// TestPartOlder puts an older copy of one part back: the others show that it is outdated.
func TestPartOlder(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Full)
	for _, part := range []string{"raft", "storage"} {
		dir, old := t.TempDir(), filepath.Join(t.TempDir(), part)
		start := func() error {
			n, err := clustertest.Open(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) })
			if err != nil {
				return err
			}
			return n.Stop()
		}

		if err := errors.Join(start(), copyDir(old, filepath.Join(dir, part)), start(),
			start()); err != nil {
			t.Fatal(err)
		}

		back := away(t, dir, part)
		if err := copyDir(filepath.Join(dir, part), old); err != nil {
			t.Fatal(err)
		}
		if err := start(); !errors.Is(err, raftlog.ErrCorrupt) ||
			!strings.Contains(err.Error(), "one of them is an older copy") {
			t.Errorf("%s of two starts ago: %v", part, err)
		}

		back()
		if err := start(); err != nil {
			t.Errorf("with its own %s: %v", part, err)
		}
	}
}

// TestFirstStartInterrupted is the fault table of creating a data folder: whichever step fails or only seems to, in the
// first start or in a later one, the next start continues by itself.
func TestFirstStartInterrupted(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Full)
	for _, point := range []string{"node.write", "node.rename", "node.syncdir", "part.write"} {
		for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
			for hit := 1; hit <= 6; hit++ {
				dir := t.TempDir()
				failpoint.Arm(point, action, hit)
				var err error
				for range 2 {
					var d *datadir.Dir
					if d, err = datadir.Lock(dir, "n1"); err != nil {
						break
					}
					if err := d.Close(); err != nil {
						t.Fatal(err)
					}
				}

				failpoint.Disarm()
				if err != nil && !errors.Is(err, failpoint.ErrInjected) {
					t.Errorf("%s@%d %s: %v", point, hit, action, err)
				}

				ctx, cancel := context.WithTimeout(t.Context(), clustertest.Patience)
				n, err := clustertest.Open(ctx, dir, func(err error) { t.Errorf("fail-stop: %v", err) })
				cancel()
				if err != nil {
					t.Errorf("%s@%d %s: the next start: %v", point, hit, action, err)
					continue
				}
				if err := n.Stop(); err != nil {
					t.Error(err)
				}
			}
		}
	}
}
