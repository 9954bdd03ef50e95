package cluster_test

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// verifyStopped verifies a stopped node's folder as the command line does, and returns everything that is wrong with
// it.
func verifyStopped(t testing.TB, dir string) (faults []string, r recovery.DataDirReport) {
	t.Helper()
	lock, err := datadir.LockReadOnly(dir)
	if err != nil {
		return []string{err.Error()}, r
	}
	defer lock.Close()

	err = storage.Verify(t.Context(), filepath.Join(dir, "storage"), nil, func(s storage.SegmentStatus) {
		if s.Error != "" {
			faults = append(faults, s.Name+": "+s.Error)
		}
	})

	head, ok, err2 := storage.ReadHead(filepath.Join(dir, "storage"), nil)
	for _, err := range []error{err, err2} {
		if err != nil {
			faults = append(faults, fmt.Sprint(err))
		}
	}

	r, err = recovery.CheckDataDir(t.Context(), lock, nil, func() (storage.Head, bool) { return head, ok })
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range []string{r.NodeError, r.LogError} {
		if f != "" {
			faults = append(faults, f)
		}
	}
	return faults, r
}

// contents describes every file of a folder: name, size, time of the last change, sum.
func contents(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}

		info, err := d.Info()
		if err != nil {
			return err
		}

		text := []byte(nil)
		if !d.IsDir() {
			if text, err = os.ReadFile(path); err != nil {
				return err
			}
		}

		fmt.Fprintln(&b, path, info.Mode(), info.Size(), info.ModTime().UnixNano(), crc32.ChecksumIEEE(text))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// TestLookChangesNothing: verifying an intact folder reads the whole log, finds no fault, and changes no byte or
// timestamp. No node can start meanwhile, and the folder of a running broker is refused.
func TestLookChangesNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	dir, _, h := sealedNode(t)
	before := contents(t, dir)
	faults, r := verifyStopped(t, dir)
	if len(faults) > 0 || r.Node != "n1" || r.First != 1 || r.Last < h.Point.Index+5 || r.ExpectedLast != r.Last ||
		r.Entries != r.Last {
		t.Errorf("%q, %+v", faults, r)
	}
	if after := contents(t, dir); after != before {
		t.Errorf("the folder was changed:\n%s\n%s", before, after)
	}

	lock, err := datadir.LockReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.Lock(dir, "n1"); err == nil || !strings.Contains(err.Error(), "another process uses it") {
		t.Errorf("a start during a look: %v", err)
	}
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}

	owner, err := datadir.Lock(dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.LockReadOnly(dir); err == nil || !strings.Contains(err.Error(), "a broker uses it") {
		t.Errorf("a look at a broker's folder: %v", err)
	}
	if err := owner.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := datadir.LockReadOnly(t.TempDir()); err == nil ||
		!strings.Contains(err.Error(), "not a node's data directory") {
		t.Errorf("a look at an empty folder: %v", err)
	}
}

// TestLookFinds damages one thing at a time.
func TestLookFinds(t *testing.T) {
	suite.Need(t, suite.Full)
	dir, _, _ := sealedNode(t)
	for name, c := range map[string]struct {
		file string
		edit func(b []byte) []byte
		want string
	}{
		"an entry":    {"raft/*.wal", func(b []byte) []byte { b[2000] ^= 1; return b }, "CRC-32C of entry"},
		"a short log": {"raft/*.wal", func(b []byte) []byte { return b[:3000] }, "acknowledged entries are lost"},
		"META": {"raft/META", func(b []byte) []byte { b[20] ^= 1; return b },
			"META: the Raft log is corrupt"},
		"MARK":      {"raft/MARK", func(b []byte) []byte { b[5] ^= 1; return b }, "the file MARK is corrupt"},
		"node.json": {"node.json", func(b []byte) []byte { return b[:5] }, "not JSON"},
		"a value log": {"storage/segments/0000000001-0000000001/*.vlog",
			func(b []byte) []byte { b[len(b)/2] ^= 1; return b }, "0000000001-0000000001: "},
		"a checkpoint": {"storage/segments/0000000002-0000000002/*.vlog",
			func(b []byte) []byte { b[len(b)-30] ^= 1; return b }, "0000000002-0000000002: "},
		"a newer node.json": {"node.json", func([]byte) []byte { return []byte(`{"version":9,"node":"n1"}`) },
			"newer waxwing"},
	} {
		t.Run(name, func(t *testing.T) {
			files, err := filepath.Glob(filepath.Join(dir, c.file))
			if err != nil || len(files) != 1 {
				t.Fatalf("%v, %v", files, err)
			}

			good, err := os.ReadFile(files[0])
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := os.WriteFile(files[0], good, 0o600); err != nil {
					t.Fatal(err)
				}
			}()

			if err := os.WriteFile(files[0], c.edit(append([]byte(nil), good...)), 0o600); err != nil {
				t.Fatal(err)
			}
			if faults, _ := verifyStopped(t, dir); len(faults) != 1 || !strings.Contains(faults[0], c.want) {
				t.Errorf("%q, want %q", faults, c.want)
			}
		})
	}

	if faults, _ := verifyStopped(t, dir); len(faults) > 0 {
		t.Errorf("all is as it was, and still: %q", faults)
	}
}
