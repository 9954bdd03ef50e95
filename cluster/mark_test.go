package cluster_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// tenAppends makes a raft log of ten appends of one entry each.
func tenAppends(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	s := openStore(t, dir, nil)
	for i := range uint64(10) {
		storeEntries(t, s, i+1, i+1)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// tail is the file of a small log, and its bytes.
func tail(t *testing.T, dir string) (name string, data []byte) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatalf("%v, %v", files, err)
	}
	if data, err = os.ReadFile(files[0]); err != nil {
		t.Fatal(err)
	}
	return files[0], data
}

// TestLostTailOfTheRaftLogIsNoticed: raft-wal takes damage in its newest file for a torn write and drops the entries
// after it, whether the newest entry or all but the first. The log must say so, and must leave the file as it is.
//
// Catalogue: D-03.
func TestLostTailOfTheRaftLogIsNoticed(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, damage := range map[string]func(t *testing.T, dir string){
		"newest entry": func(t *testing.T, dir string) { flip(t, dir, entryAt(10).Data) },
		"head of an early frame": func(t *testing.T, dir string) {
			file, data := tail(t, dir)
			at := bytes.Index(data, entryAt(3).Data)
			head := at - at%8 - 8 // the frame's own, 8 bytes, before those of the entry
			if data[head] != 1 {
				t.Fatalf("no frame begins at %d: % x", head, data[head:at])
			}

			data[head] ^= 4
			if err := os.WriteFile(file, data, 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"cut short": func(t *testing.T, dir string) {
			file, data := tail(t, dir)
			if err := os.Truncate(file, int64(bytes.Index(data, entryAt(7).Data))); err != nil {
				t.Fatal(err)
			}
		},
		"gone": func(t *testing.T, dir string) {
			file, _ := tail(t, dir)
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := tenAppends(t)
			damage(t, dir)
			_, err := cluster.OpenRaftStore(dir, nil)
			if !errors.Is(err, raftlog.ErrCorrupt) ||
				!strings.Contains(err.Error(), "entries up to 10 were written and synced") ||
				!strings.Contains(err.Error(), "waxwing cluster recover") {
				t.Fatalf("%v", err)
			}
		})
	}
}

// TestMarkFollows: a tail that raft truncates does not count as lost.
func TestMarkFollows(t *testing.T) {
	dir := tenAppends(t)
	s := openStore(t, dir, nil)
	if err := errors.Join(s.DeleteRange(6, 10), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, dir, nil)
	checkEntries(t, s, 1, 5)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// TestMarkDamaged: without its mark nobody can tell whether a log is whole. One that is missing, empty or damaged is an
// error, also together with the end of the log, and nothing is changed.
func TestMarkDamaged(t *testing.T) {
	dir := tenAppends(t)
	name := filepath.Join(dir, "MARK")
	good, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}

	refused := func(what string, bad []byte) {
		t.Helper()
		if _, err := cluster.OpenRaftStore(dir, nil); !errors.Is(err, raftlog.ErrCorrupt) &&
			(err == nil || !strings.Contains(err.Error(), "newer waxwing")) {
			t.Errorf("%s: %v", what, err)
		}
		if now, _ := os.ReadFile(name); !bytes.Equal(now, bad) {
			t.Errorf("%s: MARK is %x afterwards, was %x", what, now, bad)
		}
	}

	file, data := tail(t, dir)
	for _, end := range []int{len(data), bytes.Index(data, entryAt(7).Data)} {
		if err := os.Truncate(file, int64(end)); err != nil {
			t.Fatal(err)
		}

		for i := 0; i < 8*len(good); i += suite.Pick(5, 1, 1) {
			bad := bytes.Clone(good)
			bad[i/8] ^= 1 << (i % 8)
			if err := os.WriteFile(name, bad, 0o600); err != nil {
				t.Fatal(err)
			}
			refused("a flipped bit", bad)
		}

		for _, bad := range [][]byte{{}, good[:5], append(bytes.Clone(good), 0), make([]byte, len(good))} {
			if err := os.WriteFile(name, bad, 0o600); err != nil {
				t.Fatal(err)
			}
			refused("another length, or zeros", bad)
		}

		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
		refused("gone", nil)
	}
}

// TestDamagedMetaFileIsNoticed: each bit of META, its loss, and its exchange for another file are noticed before
// anything is deleted.
//
// Catalogue: D-03.
func TestDamagedMetaFileIsNoticed(t *testing.T) {
	suite.Need(t, suite.Full)
	dir := tenAppends(t)
	name := filepath.Join(dir, "META")
	good, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}

	refused := func(what string) {
		t.Helper()
		if _, err := cluster.OpenRaftStore(dir, nil); err == nil || !errors.Is(err, raftlog.ErrCorrupt) &&
			!strings.Contains(err.Error(), "newer waxwing") {
			t.Errorf("%s: %v", what, err)
		}
		if files, err := filepath.Glob(filepath.Join(dir, "*.wal")); err != nil || len(files) != 1 {
			t.Fatalf("%s: the log has the files %v, %v", what, files, err)
		}
	}

	for i := 0; i < 8*len(good); i += suite.Pick(17, 11, 1) {
		bad := bytes.Clone(good)
		bad[i/8] ^= 1 << (i % 8)
		if err := os.WriteFile(name, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		refused("a flipped bit")
	}

	for n := 0; n < len(good); n += suite.Pick(17, 11, 1) {
		if err := os.WriteFile(name, good[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		refused("cut short")
	}

	if err := os.Remove(name); err != nil {
		t.Fatal(err)
	}

	refused("gone")
	if err := os.WriteFile(name, good, 0o600); err != nil {
		t.Fatal(err)
	}

	s := openStore(t, dir, nil)
	checkEntries(t, s, 1, 10)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// TestMetaWriteFaults is the fault table of META: the change is reported as failed, nothing is written after it, and
// the next start has the value before or the new one.
func TestMetaWriteFaults(t *testing.T) {
	for _, point := range []string{"meta.write", "meta.rename", "meta.syncdir"} {
		for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
			dir, failed := t.TempDir(), 0
			s := openStore(t, dir, func(error) { failed++ })
			if err := s.SetUint64([]byte("CurrentTerm"), 1); err != nil {
				t.Fatal(err)
			}

			failpoint.Arm(point, action, 1)
			err := s.SetUint64([]byte("CurrentTerm"), 2)
			failpoint.Disarm()
			if !errors.Is(err, failpoint.ErrInjected) || failed != 1 {
				t.Errorf("%s %s: %v, %d reports", point, action, err, failed)
			}
			if err := s.SetUint64([]byte("CurrentTerm"), 3); err == nil {
				t.Errorf("%s %s: written after a failure", point, action)
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}

			s = openStore(t, dir, nil)
			if term, err := s.GetUint64([]byte("CurrentTerm")); err != nil || term != 1 && term != 2 {
				t.Errorf("%s %s: term %d afterwards, %v", point, action, term, err)
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}
