package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestLockRefuses(t *testing.T) {
	next := fmt.Sprintf(`{"version":%d,"node":"n1","disk":"D"}`, format.DataFolder.Newest()+1)
	for name, c := range map[string]struct{ meta, want string }{
		"next format":  {next, "newer waxwing"},
		"newer format": {`{"version":200,"node":"n1"}`, "newer waxwing"},
		"other node":   {`{"version":1,"node":"n2","disk":"D"}`, `belongs to node "n2"`},
		"no disk":      {`{"version":1,"node":"n1"}`, "names no disk"},
		"no version":   {`{"node":"n1"}`, "format version 0"},
		"not JSON":     {`{"version":`, "not JSON"},
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, "node.json")
		if err := os.WriteFile(file, []byte(c.meta), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := datadir.Lock(dir, "n1"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
		if got, err := os.ReadFile(file); err != nil || string(got) != c.meta {
			t.Errorf("%s: the file was changed: %q, %v", name, got, err)
		}
	}
}

// TestNodeFileIsMissed removes node.json from a folder that has data. No node may start there as a new one, under any
// name.
func TestNodeFileIsMissed(t *testing.T) {
	dir, _, _ := sealedNode(t)
	if err := os.Remove(filepath.Join(dir, "node.json")); err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.Lock(dir, "n2"); !errors.Is(err, raftlog.ErrCorrupt) ||
		!strings.Contains(err.Error(), "node.json: the file that identifies the node is corrupt") {
		t.Errorf("lock: %v", err)
	}
}

func TestOneProcessPerFolder(t *testing.T) {
	dir := t.TempDir()
	first, err := datadir.Lock(dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.Lock(dir, "n1"); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("second lock: %v", err)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}

	again, err := datadir.Lock(dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(filepath.Join(dir, "raft")); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("raft folder: %v, %v", info.Mode(), err)
	}
}

// TestMetaFaults is the fault table of node.json: refused, or done, and the next start works.
func TestMetaFaults(t *testing.T) {
	for _, point := range []string{"node.write", "node.rename", "node.syncdir"} {
		for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
			dir := t.TempDir()
			failpoint.Arm(point, action, 1)
			_, err := datadir.Lock(dir, "n1")
			failpoint.Disarm()
			if !errors.Is(err, failpoint.ErrInjected) {
				t.Errorf("%s %s: %v", point, action, err)
			}

			d, err := datadir.Lock(dir, "n1")
			if err != nil {
				t.Errorf("%s %s, next start: %v", point, action, err)
				continue
			}
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// TestDamagedEntryAtStart flips a bit of an old entry: the node refuses to start, with a reason, and raft's panic is
// recovered.
func TestDamagedEntryAtStart(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Full)
	dir := t.TempDir()
	n, err := clustertest.Open(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) })
	if err != nil {
		t.Fatal(err)
	}

	p := createTopic(t, n.Replica, "orders")
	for i := range 5 {
		if _, _, err := n.Replica.ProposeAndWait(t.Context(),
			publish(p, 1, uint64(i), []byte("some body that is found again "+string(rune('a'+i))))); err != nil {
			t.Fatal(err)
		}
	}

	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	flip(t, filepath.Join(dir, "raft"), []byte("some body that is found again b"))
	if _, err := clustertest.Open(t.Context(), dir, func(error) {}); !errors.Is(err, raftlog.ErrCorrupt) {
		t.Errorf("started on a damaged log: %v, want ErrCorrupt", err)
	}
}

// TestLostLog removes every entry but leaves the votes: the node must not begin anew.
func TestLostLog(t *testing.T) {
	suite.StartsNode(t)
	dir := t.TempDir()
	d, err := datadir.Lock(dir, "n1")
	if err := errors.Join(err, d.Close()); err != nil {
		t.Fatal(err)
	}

	s := openStore(t, filepath.Join(dir, "raft"), nil)
	if err := errors.Join(s.SetUint64([]byte("CurrentTerm"), 3), s.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := clustertest.Open(t.Context(), dir, func(error) {}); !errors.Is(err, raftlog.ErrCorrupt) {
		t.Errorf("started without its log: %v, want ErrCorrupt", err)
	}
}

// TestHalfBootstrap stops a first start between raft's two writes, and then starts again.
func TestHalfBootstrap(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
		dir := t.TempDir()
		failpoint.Arm("raft.append", action, 1)
		_, err := clustertest.Open(t.Context(), dir, func(error) {})
		failpoint.Disarm()
		if err == nil {
			t.Errorf("%s: the first start went through", action)
		}
		if n := clustertest.Start(t, dir); n.Replica.View().ClusterID() == "" {
			t.Errorf("%s: no cluster id", action)
		}
	}
}

func mkdir(t *testing.T, dir, name string) string {
	t.Helper()
	if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}
