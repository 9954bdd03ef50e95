package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// folders lists the folders of segments, without leading zeros.
func folders(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(dir, "segments"))
	check(t, err)
	var list []string
	for _, e := range entries {
		list = append(list, strings.ReplaceAll(e.Name(), "000000000", ""))
	}
	return strings.Join(list, " ")
}

func check(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// TestMergeIgnoresTiming: a replica that merges late, after a restart and further trims, writes the same segment.
func TestMergeIgnoresTiming(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newReplicas(t)
	r.other.Trim(1, 7)
	r.merge(1, 3, r.other)
	r.restart()
	r.own.Trim(1, 45)
	check(t, r.own.Compact(t.Context()))
	own, other := r.own.Status()[0], r.other.Status()[0]
	if own.Name != other.Name || own.Contents.Digest != other.Contents.Digest || own.Contents.Records != 54 {
		t.Errorf("%+v here, %+v there", own, other)
	}
}

// TestWrongMergeLosesNothing: a replica does not carry out commands that would remove readable records.
func TestWrongMergeLosesNothing(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1})
	want := bytes.Join(segmentsOf(t, l, 5, 2, 100, 1)[1], nil)
	m := l.PlanRun(1, 2)
	m.Inputs = m.Inputs[1:]
	check(t, l.ApplyMerge(m), l.ApplyMerge(&plan.Merge{Output: plan.ID{First: 3, Last: 3, Generation: 2}}),
		l.Compact(t.Context()))
	if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes of %d, %v", len(got), len(want), err)
	}
}

// TestTrimInsideBatch: a segment is not rewritten if no batch can be dropped.
func TestTrimInsideBatch(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1})
	segmentsOf(t, l, 3, 1, 100, 1)
	l.Trim(1, 1)
	compact(t, l)
	if names(l)[0] != first {
		t.Errorf("segments %v", names(l))
	}
}

// TestDeleteWithoutRoom: a replica deletes dead inputs of a merge that it has no room for, even if it cannot write the
// MANIFEST. Later it merges the rest.
func TestDeleteWithoutRoom(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skipf("needs /dev/full, on which every write fails: %v", err)
	}

	dir := t.TempDir()
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	segmentsOf(t, l, 5, 10, 100, 1)
	temporary := filepath.Join(dir, "MANIFEST.tmp")
	check(t, l.ApplyMerge(l.PlanRun(1, 3)), os.Symlink("/dev/full", temporary))
	l.Trim(1, 20)
	if err := l.Compact(t.Context()); !errors.Is(err, syscall.ENOSPC) || folders(t, dir) != "2-2 3-3 4-4 5-5 6-6" {
		t.Errorf("folders %s, %v", folders(t, dir), err)
	}

	check(t, os.Remove(temporary))
	compact(t, l)
	if folders(t, dir) != "1-3.2 4-4 5-5 6-6" {
		t.Errorf("folders %s", folders(t, dir))
	}
	check(t, l.CheckCoverage(1, 20, 100))
}

// TestManifestLost: a MANIFEST that is lost, damaged or outdated costs no record, and is written again.
func TestManifestLost(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newReplicas(t)
	name := filepath.Join(r.dir, "MANIFEST")
	outdated, err := os.ReadFile(name)
	r.merge(1, 3, r.own)
	good, err2 := os.ReadFile(name)
	check(t, err, err2)

	for _, text := range [][]byte{nil, good[:len(good)-1], outdated, summed([]byte{1, 0x92, 0, 0xc4, 0})} {
		check(t, os.Remove(name))
		if text != nil {
			check(t, os.WriteFile(name, text, 0o600))
		}

		r.restart()
		compact(t, r.own)
		if got, err := readAll(r.own, 1, 0); err != nil || !bytes.Equal(got, r.want) {
			t.Errorf("MANIFEST %x: %d bytes, %v", text, len(got), err)
		}
		if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, good) {
			t.Errorf("MANIFEST %x became %x, %v", text, got, err)
		}
	}

	check(t, os.Remove(name), os.Remove(filepath.Join(r.dir, "segments", "0000000004-0000000004", "SEALED")))
	r.restart()
	compact(t, r.own)
	if !strings.Contains(folders(t, r.dir), "4-4") {
		t.Errorf("the only copy of records was deleted: %s", folders(t, r.dir))
	}
}

// TestSort: a segment of mixed partitions is rewritten once, with the same batches and checkpoint. One of a single
// partition is not.
func TestSort(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1, GuardBytes: 1})
	for i, partitions := range []topic.PartitionID{1, 4} {
		for n := range topic.PartitionID(64) {
			fill(t, l, 1+n%partitions, 1, 35_000)
			flush(t, l)
		}
		rotate(t, l, uint64(i+1), uint64(i+1))
		flush(t, l)
	}

	before := l.Status()[1].Contents
	check(t, l.Lead(t.Context(), storage.Keeping(l.PlanSort)))
	after := l.Status()[1].Contents
	if fmt.Sprint(sealedNames(l), checkpointOf(t, l)) != "[1-1 2-2.1] [state at 2]" || after.Digest != before.Digest ||
		after.Values > before.Values/2 {
		t.Errorf("segments %v with %+v, before %+v", sealedNames(l), after, before)
	}
}

// TestHasMergedWhileSealing: a slow replica may learn of a merge before it has sealed the input.
func TestHasMergedWhileSealing(t *testing.T) {
	l := open(t, storage.Options{TailBytes: 1})
	segmentsOf(t, l, 2, 1, 100, 1)
	fill(t, l, 1, 1, 100)
	layout, err := l.Layout().Rotated(3).Merged(&plan.Merge{Output: plan.ID{First: 3, Last: 3, Generation: 1},
		Inputs: []plan.ID{{First: 3, Last: 3}}, Checkpoint: true})
	check(t, err)
	l.SetLayout(layout)
	if l.HasMerged(1) {
		t.Error("a segment that is not sealed counts as merged")
	}
}
