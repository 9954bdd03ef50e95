package storage_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// replicas are two logs with the same six segments, rotated at the same entries.
type replicas struct {
	t     *testing.T
	dir   string // of own
	own   *storage.Log
	other *storage.Log
	want  []byte // of partition 1
	fail  bool   // own may fail
}

func newReplicas(t *testing.T) *replicas {
	r := &replicas{t: t, dir: t.TempDir()}
	r.start()
	r.other = open(t, storage.Options{TailBytes: 1, Replicated: true})
	r.want = bytes.Join(segmentsOf(t, r.own, 6, 10, 500, 1)[1], nil)
	segmentsOf(t, r.other, 6, 10, 500, 1)
	r.own.Layout()
	r.own.Repairer.FindMissingRanges()
	t.Cleanup(func() {
		if r.own != nil {
			_ = r.own.Close()
		}
	})
	return r
}

func (r *replicas) start() {
	r.t.Helper()
	var err error
	r.own, err = storage.Open(storage.Options{Dir: r.dir, TailBytes: 1, Replicated: true, OnFatal: func(err error) {
		if !r.fail {
			r.t.Errorf("fail-stop: %v", err)
		}
	}})
	if err != nil {
		r.t.Fatal(err)
	}
}

// restart closes and opens the own log.
func (r *replicas) restart() {
	r.t.Helper()
	layout := r.own.Layout()
	_ = r.own.Close()
	r.start()
	r.own.SetLayout(layout)
	if err := r.own.RestorePartition(1, 0, 120); err != nil {
		r.t.Fatal(err)
	}
	r.own.Repairer.FindMissingRanges()
}

// merge applies a merge of the segments first to last to both logs. Only the given ones carry it out.
func (r *replicas) merge(first, last uint64, by ...*storage.Log) {
	r.t.Helper()
	m := by[0].PlanRun(first, last)
	err := errors.Join(r.own.ApplyMerge(m), r.other.ApplyMerge(m))
	for _, l := range by {
		err = errors.Join(err, l.Compact(r.t.Context()))
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// damage flips a bit in the table of an own segment, and has it found.
func (r *replicas) damage(names ...string) {
	r.t.Helper()
	for _, name := range names {
		table, err := filepath.Glob(filepath.Join(r.dir, "segments", name, "*.sst"))
		if err != nil || len(table) != 1 {
			r.t.Fatal(table, err)
		}
		flipIn(r.t, r.dir, name, filepath.Base(table[0]), 100, 1)
		if st, err := r.own.Scrubber.VerifySegment(r.t.Context(), name, 0); err != nil || st.Error == "" {
			r.t.Fatalf("%+v, %v", st, err)
		}
	}
}

// repair runs all repairs that are possible from the other log, until the first error.
func (r *replicas) repair() (done int, err error) {
	r.t.Helper()
	li, ok := r.other.Exporter.Listing()
	if !ok {
		r.t.Fatal("nothing is sealed")
	}

	for _, repair := range append(r.own.Repairer.Repairs(li, false), r.own.Repairer.Repairs(li, true)...) {
		if err := r.give(repair); err != nil {
			return done, err
		}
		done++
	}
	return done, r.own.Compact(r.t.Context())
}

// give copies the segments that a repair needs, and swaps them in.
func (r *replicas) give(repair *storage.Repair) error {
	r.t.Helper()
	var sealed [][]byte
	for _, w := range repair.Want() {
		text, err := fileOf(r.other, w.Name(), storage.SealedFile)
		if err != nil {
			return err
		}
		sealed = append(sealed, text)
	}

	if err := repair.CheckFits(sealed); err != nil {
		return err
	}

	for i, w := range repair.Want() {
		if repair.Received(w) {
			continue
		}
		if err := receive(r.t, repair.Receive(w), r.other, w.Name(), sealed[i]); err != nil {
			return err
		}
	}

	return repair.Swap()
}

// fileOf reads a file of a log's segment whole.
func fileOf(l *storage.Log, segment, name string) (all []byte, err error) {
	b := make([]byte, 1<<20)
	for {
		n, size, err := l.Exporter.ReadFile(segment, name, int64(len(all)), b)
		if err != nil {
			return nil, err
		}
		if all = append(all, b[:n]...); int64(len(all)) == size {
			return all, nil
		}
	}
}

// receive copies a segment from a log.
func receive(t *testing.T, to *storage.Receiver, from *storage.Log, segment string, sealed []byte) error {
	defer to.Close()
	if err := to.Begin(sealed, true); err != nil {
		return err
	}

	for {
		name, offset, _, more := to.Next()
		if !more {
			return to.Finish(t.Context())
		}

		all, err := fileOf(from, segment, name)
		if err != nil {
			return err
		}
		if err := to.Write(t.Context(), name, offset, all[offset:]); err != nil {
			return err
		}
	}
}

// sealedNames are the names of the sealed segments.
func sealedNames(l *storage.Log) (list []string) {
	for _, s := range l.Status() {
		if s.State == storage.StateSealed {
			list = append(list, strings.ReplaceAll(s.Name, "000000000", ""))
		}
	}
	return list
}

// right reads everything, now and after a restart, and looks for what should be gone.
func (r *replicas) right(segments string) {
	r.t.Helper()
	for _, when := range []string{"", " after a restart"} {
		if when != "" {
			r.restart()
		}
		if got, err := readAll(r.own, 1, 0); err != nil || !bytes.Equal(got, r.want) {
			r.t.Errorf("%d bytes%s, %v; want %d", len(got), when, err, len(r.want))
		}
		if r.own.Repairer.NeedsRepair() || r.own.Scrubber.CheckSegments() != nil {
			r.t.Errorf("damage%s: %v", when, r.own.Scrubber.CheckSegments())
		}
		if got := strings.Join(sealedNames(r.own), " "); segments != "" && got != segments {
			r.t.Errorf("segments%s: %s, want %s", when, got, segments)
		}

		if err := storage.Verify(r.t.Context(), r.dir, nil, func(s storage.SegmentStatus) {
			if s.Error != "" {
				r.t.Errorf("%+v%s", s, when)
			}
		}); err != nil {
			r.t.Error(err)
		}

		if err := r.own.Repairer.DeleteUnusedRepairs(); err != nil {
			r.t.Error(err)
		}
	}

	left, err := os.ReadDir(filepath.Join(r.dir, "segments"))
	if err != nil || len(left) != len(r.own.Status()) {
		r.t.Errorf("%d folders for %d segments, %v", len(left), len(r.own.Status()), err)
	}
}

// TestRepairSame: a damaged segment is exchanged for the same one of the other log, also the newest.
func TestRepairSame(t *testing.T) {
	suite.Need(t, suite.Full)
	r := newReplicas(t)
	r.damage("0000000002-0000000002", "0000000006-0000000006")
	reader := readersOf(t, r.own)
	if n, err := r.repair(); n != 2 || err != nil {
		t.Fatalf("%d repairs, %v", n, err)
	}

	reader()
	r.right("1-1 2-2 3-3 4-4 5-5 6-6")
	if words := checkpointOf(t, r.own); !slices.Equal(words, []string{"state at", "600"}) {
		t.Errorf("checkpoint %q", words)
	}

	r.damage("0000000002-0000000002_1")
	if n, err := r.repair(); n != 1 || err != nil {
		t.Fatalf("again: %d repairs, %v", n, err)
	}
	r.right("1-1 2-2 3-3 4-4 5-5 6-6")
}

// readersOf keeps reading segment 3 until the end, and expects only correct data.
func readersOf(t *testing.T, l *storage.Log) (end func()) {
	stop, done := make(chan struct{}), make(chan error, 1)
	want, _, _, err := l.Read(1, 40, 1<<20, nil)
	if err != nil {
		t.Fatal(err)
	}

	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if got, _, _, err := l.Read(1, 40, 1<<20, nil); err != nil || !bytes.Equal(got, want) {
				done <- fmt.Errorf("%d bytes: %w", len(got), err)
				return
			}
		}
	}()

	return func() {
		t.Helper()
		close(stop)
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// mergedCases are states of two logs after merges, in which the own one needs the other.
var mergedCases = map[string]struct {
	prepare func(r *replicas)
	want    string
}{
	"no merge":         {func(r *replicas) { r.damage(second) }, "1-1 2-2 3-3"},
	"the other merged": {func(r *replicas) { r.merge(1, 3, r.other); r.damage(second) }, "1-3.1"},
	"own is merged":    {func(r *replicas) { r.merge(1, 3, r.own); r.damage("0000000001-0000000003.1") }, "1-3.1"},
	"both": {func(r *replicas) {
		r.merge(1, 3, r.own, r.other)
		r.damage("0000000001-0000000003.1")
	}, "1-3.1"},
	"the merge meets damage": {func(r *replicas) {
		flipIn(r.t, r.dir, second, "000001.vlog", 3000, 1)
		r.merge(1, 3, r.own)
	}, "1-3.1"},
	"the other merged twice": {func(r *replicas) {
		r.merge(1, 2, r.own, r.other)
		r.merge(1, 3, r.other)
		r.damage("0000000001-0000000002.1")
	}, "1-3.2"},
	"too far behind": {func(r *replicas) {
		for range plan.MergesKept + 1 {
			r.merge(2, 2, r.other)
		}
	}, "1-1 2-2.9 3-3"},
}

// TestRepairMerged: a repair fetches the output of a merge or, if the other log has not merged yet, its inputs.
func TestRepairMerged(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range mergedCases {
		t.Run(name, func(t *testing.T) {
			r := newReplicas(t)
			c.prepare(r)
			if n, err := r.repair(); n != 1 || err != nil {
				t.Fatalf("%d repairs, %v", n, err)
			}
			r.right(c.want + " 4-4 5-5 6-6")
		})
	}
}

// TestRepairMissing: folders are gone, or unreadable at the start. The gaps are found, and filled.
func TestRepairMissing(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, harm := range map[string]func(dir string) error{
		"no folder": os.RemoveAll,
		"no SEALED": func(dir string) error { return os.Remove(filepath.Join(dir, "SEALED")) },
		"SEALED": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "SEALED"), []byte("nothing"),
				0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "SEALED" {
				suite.Need(t, suite.Full, "D-03")
			}

			r := newReplicas(t)
			for _, n := range []string{"0000000002-0000000002", "0000000004-0000000004"} {
				if err := harm(filepath.Join(r.dir, "segments", n)); err != nil {
					t.Fatal(err)
				}
			}

			r.restart()
			if !r.own.Repairer.NeedsRepair() || !errors.Is(r.own.Scrubber.CheckSegments(), storage.ErrCorrupt) {
				t.Errorf("damage: %v", r.own.Scrubber.CheckSegments())
			}
			if _, _, _, err := r.own.Read(1, 25, 1, nil); !errors.Is(err, storage.ErrCorrupt) {
				t.Errorf("read of a missing record: %v", err)
			}

			listed := 0
			for _, s := range r.own.Status() {
				if s.State == storage.StateCorrupt {
					listed++
				}
			}

			if want := map[string]int{"SEALED": 2}[name]; listed != want || r.own.Scrubber.Status().Damaged != want {
				t.Errorf("%d are listed as damaged, want %d", listed, want)
			}
			if n, err := r.repair(); n != 2 || err != nil {
				t.Fatalf("%d repairs, %v", n, err)
			}
			r.right("1-1 2-2 3-3 4-4 5-5 6-6")
		})
	}
}

// TestRepairRefused: segments of another log, and incomplete ones, are refused.
func TestRepairRefused(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct {
		other func(t *testing.T, l *storage.Log)
		want  error
	}{
		"other batches": {func(t *testing.T, l *storage.Log) { segmentsOf(t, l, 6, 10, 501, 1) },
			storage.ErrSegmentsDiffer},
		"other numbers": {func(t *testing.T, l *storage.Log) {
			for i := range 6 {
				fill(t, l, 1, 10, 500)
				n := uint64(i + 1) // the same records and state, rotated an entry later
				if err := l.Rotate(storage.Rotation{Number: n, Point: storage.LogPosition{Index: 100*n + 1, Term: 3,
					Meta: []byte("members")}, Checkpoint: chunks("state at", fmt.Sprint(100*n))}); err != nil {
					t.Fatal(err)
				}
				flush(t, l)
			}
		}, storage.ErrSegmentsDiffer},
		"trimmed there": {func(t *testing.T, l *storage.Log) {
			segmentsOf(t, l, 6, 10, 500, 1)
			l.Trim(1, 35)
			if err := errors.Join(l.ApplyMerge(l.PlanRun(2, 2)), l.Compact(t.Context())); err != nil {
				t.Fatal(err)
			}
		}, storage.ErrIncomplete},
		"damaged there": {func(t *testing.T, l *storage.Log) {
			segmentsOf(t, l, 6, 10, 500, 1)
			s, err := l.Segment("0000000002-0000000002")
			if err != nil {
				t.Fatal(err)
			}
			flipIn(t, filepath.Dir(filepath.Dir(s.Dir)), s.Name, "000001.vlog", 3000, 1)
		}, storage.ErrWrongSegment},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplicas(t)
			r.other = open(t, storage.Options{TailBytes: 1})
			c.other(t, r.other)
			r.own.SetLayout(r.other.Layout())
			r.damage("0000000002-0000000002")
			if n, err := r.repair(); n != 0 || !errors.Is(err, c.want) {
				t.Errorf("%d repairs, %v; want %v", n, err, c.want)
			}
			if !r.own.Repairer.NeedsRepair() {
				t.Error("it is whole again")
			}

			if name == "trimmed there" { // and then here, too
				r.own.Trim(1, 35)
				if n, err := r.repair(); n != 1 || err != nil {
					t.Errorf("%d repairs, %v", n, err)
				}
			}
		})
	}
}

// TestRepairHeld: an open export does not lose whole segments to a repair. It takes the repaired ones.
func TestRepairHeld(t *testing.T) {
	suite.Need(t, suite.Full)
	r := newReplicas(t)
	r.merge(1, 2, r.other)
	r.damage(second, "0000000005-0000000005")
	resume := r.own.PauseCompaction()
	if _, err := r.repair(); !errors.Is(err, storage.ErrTryLater) {
		t.Errorf("a repair while a backup starts: %v", err)
	}

	e := exported(t, r.own, 6)
	resume()
	pin := r.own.Exporter.Pin()
	before := pin.Repaired()
	flipIn(t, r.dir, second, "000001.sst", 100, 1) // undo the damage: the export needs this input
	if n, err := r.repair(); n != 2 || err != nil {
		t.Errorf("%d repairs, %v", n, err)
	}
	if _, _, err := verified(t, e); err != nil {
		t.Errorf("an export that was open before the repair: %v", err)
	}

	if before || !pin.Repaired() {
		t.Errorf("the pin says repaired: %t, then %t", before, pin.Repaired())
	}

	pin.Release()
	e.Close()
	compact(t, r.own)
	r.right("1-2.1 3-3 4-4 5-5 6-6")
}

// TestRepairSurvivesACrashAtAnyStep: an error or a crash at each persistent step of a repair. The next start has
// everything that was not damaged or missing, and the next repair works normally.
//
// Catalogue: C-03.
func TestRepairSurvivesACrashAtAnyStep(t *testing.T) {
	suite.Need(t, suite.Full)
	steps := []string{"install.begin", "install.write", "install.sync", "install.seal", "manifest.write",
		"manifest.rename", "manifest.syncdir", "segment.move", "segment.unseal", "segment.delete"}
	for i, merged := range []string{"no merge", "own is merged", "the other merged"} {
		for j, step := range steps {
			for k, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
				t.Run(fmt.Sprintf("%s/%s=%s", merged, step, action), func(t *testing.T) {
					if merged != "own is merged" || step != "manifest.rename" || action != failpoint.ErrorDone {
						suite.Third(t, i+j+k, "C-03")
					}

					r := newReplicas(t)
					mergedCases[merged].prepare(r)
					r.fail = true
					failpoint.Arm(step, action, 1)
					_, err := r.repair()
					failpoint.Disarm()
					if !errors.Is(err, failpoint.ErrInjected) {
						t.Fatalf("the fault was not met: %v", err)
					}
					if fatal := strings.HasPrefix(step, "manifest.") || step == "segment.move"; fatal !=
						errors.Is(err, storage.ErrFailed) {
						t.Errorf("%v", err)
					}

					r.fail = false
					r.restart()
					for at := range topic.Offset(120) {
						got, _, _, err := r.own.Read(1, at, 1, nil)
						if err != nil && !errors.Is(err, storage.ErrCorrupt) || err == nil &&
							!bytes.Contains(r.want, got) {
							t.Errorf("record %d: %d bytes, %v", at, len(got), err)
						}
					}

					for _, s := range r.own.Status() {
						if _, err := r.own.Scrubber.VerifySegment(t.Context(), s.Name, 0); err != nil {
							t.Error(err)
						}
					}

					if _, err := r.repair(); err != nil {
						t.Fatal(err)
					}
					r.right("")
				})
			}
		}
	}
}

// TestInstallKeepsExport: an install beside an open export deletes what is being copied only once the export is closed.
func TestInstallKeepsExport(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newReplicas(t)
	fill(t, r.other, 1, 10, 500)
	rotate(t, r.other, 7, 700)
	flush(t, r.other)
	r.other.Trim(1, 35)
	if err := errors.Join(r.other.ApplyMerge(r.other.PlanRun(1, 3)), r.other.Compact(t.Context())); err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.own.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()

	e := exported(t, r.own, 6)
	begun := make([]byte, 1000)
	if _, err := io.ReadFull(e, begun); err != nil {
		t.Fatal(err)
	}

	li, _ := r.other.Exporter.Listing()
	lacking := r.own.Importer.MissingSegments(li)
	if len(lacking) != 2 {
		t.Fatalf("%d are lacking", len(lacking))
	}

	for _, w := range lacking {
		sealed, err := fileOf(r.other, w.Name(), storage.SealedFile)
		if err != nil {
			t.Fatal(err)
		}
		if err := receive(t, r.own.Importer.Receive(w), r.other, w.Name(), sealed); err != nil {
			t.Fatal(err)
		}
	}

	state := func(chunks iter.Seq2[[]byte, error]) ([]storage.PartitionRange, error) {
		for _, err := range chunks {
			if err != nil {
				return nil, err
			}
		}
		return []storage.PartitionRange{{Partition: 1, Next: 140}}, nil // the trim came after the checkpoint
	}

	if err := r.own.Importer.Install(li, state); !errors.Is(err, storage.ErrCorrupt) {
		t.Fatalf("install from a log that may have lost records: %v", err)
	}

	r.other.Repairer.FindMissingRanges()
	li, _ = r.other.Exporter.Listing()
	if err := r.own.Importer.Install(li, state); err != nil || r.own.LowOffset(1) != 34 {
		t.Fatal(r.own.LowOffset(1), err)
	}
	if got := strings.Join(sealedNames(r.own), " "); got != "1-3.1 4-4 5-5 6-6 7-7" {
		t.Errorf("segments %s", got)
	}
	if c, _, err := verified(t, io.MultiReader(bytes.NewReader(begun), e)); err != nil || c == nil {
		t.Errorf("the export that was open before: %v", err)
	}

	e.Close()
	compact(t, r.own)
	for _, name := range []string{"0000000001-0000000001", "0000000002-0000000002", "0000000003-0000000003"} {
		if _, err := os.Lstat(filepath.Join(r.dir, "segments", name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("segment %s is still there: %v", name, err)
		}
	}

	if got, err := readAll(r.own, 1, 120); err != nil || len(got) < 10*1000 {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

// installMerged lets the other log seal a seventh segment and rewrite the second, and installs its segments.
func (r *replicas) installMerged() {
	t := r.t
	t.Helper()
	fill(t, r.other, 1, 10, 500)
	rotate(t, r.other, 7, 700)
	flush(t, r.other)
	r.other.Repairer.FindMissingRanges()
	check(t, r.other.ApplyMerge(r.other.PlanRun(2, 2)), r.other.Compact(t.Context()))
	li, _ := r.other.Exporter.Listing()
	for _, w := range r.own.Importer.MissingSegments(li) {
		sealed, err := fileOf(r.other, w.Name(), storage.SealedFile)
		check(t, err, receive(t, r.own.Importer.Receive(w), r.other, w.Name(), sealed))
	}

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.own.Run(ctx) }()
	err := r.own.Importer.Install(li, func(iter.Seq2[[]byte, error]) ([]storage.PartitionRange, error) {
		return []storage.PartitionRange{{Partition: 1, Next: 140}}, nil
	})
	stop()
	check(t, err, <-done)
}

// TestRepairAfterInstall: a repair that was planned before an install does not bring an older generation back.
func TestRepairAfterInstall(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newReplicas(t)
	r.damage("0000000002-0000000002")
	li, _ := r.other.Exporter.Listing()
	repair := r.own.Repairer.Repairs(li, false)[0]
	want := repair.Want()[0]
	sealed, err := fileOf(r.other, want.Name(), storage.SealedFile)
	check(t, err, receive(t, repair.Receive(want), r.other, want.Name(), sealed))
	r.installMerged()
	if err := repair.Swap(); !errors.Is(err, storage.ErrTryLater) {
		t.Errorf("swap: %v", err)
	}

	if got := strings.Join(sealedNames(r.own), " "); got != "1-1 2-2.1 3-3 4-4 5-5 6-6 7-7" {
		t.Errorf("segments %s", got)
	}
}

// TestExportAfterInstall: installed segments may lack records that the state of an earlier rotation still needs.
func TestExportAfterInstall(t *testing.T) {
	suite.Need(t, suite.Check)
	r := newReplicas(t)
	r.installMerged()
	if e, err := r.own.Exporter.Pin().Export(6, snapshot.Head{}, nil); !errors.Is(err, storage.ErrInstalled) {
		t.Errorf("export: %v", err)
		if err == nil {
			e.Close()
		}
	}
}
