package storage_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// flipIn changes the bits of mask in one byte of a file of a segment, in place: whoever has it open or mapped sees it.
func flipIn(t testing.TB, dir, segment, file string, at int64, mask byte) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "segments", segment, file), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	var b [1]byte
	if _, err := f.ReadAt(b[:], at); err != nil {
		t.Fatal(err)
	}

	b[0] ^= mask
	if _, err := f.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
}

const (
	first  = "0000000001-0000000001"
	second = "0000000002-0000000002"
)

// running runs a log until stop.
func running(t *testing.T, o storage.Options) (l *storage.Log, stop func()) {
	t.Helper()
	l, err := storage.Open(o)
	if err != nil {
		t.Fatal(err)
	}

	place(t, l)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := l.Run(ctx); err != nil {
			t.Error(err)
		}
	})

	return l, func() {
		t.Helper()
		cancel()
		wg.Wait()
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestScrubSchedule: each sealed segment is read again once an interval, damage is found and reported once, and a
// restart keeps the schedule and the findings.
func TestScrubSchedule(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		sealedDir(t, dir)
		var said bytes.Buffer
		o := storage.Options{Dir: dir, TailBytes: 1,
			Logger: slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelError}))}
		l, stop := running(t, o)
		time.Sleep(20 * time.Hour)
		synctest.Wait()
		if st := l.Scrubber.Status(); st.Due != 0 || st.Sealed != 2 || time.Since(st.Oldest) != 20*time.Hour {
			t.Errorf("after 20 hours: %+v", st)
		}
		time.Sleep(5 * time.Hour)
		synctest.Wait()
		if st := l.Scrubber.Status(); st.Due != 0 || time.Since(st.Oldest) > time.Hour+time.Minute ||
			l.Scrubber.CheckSegments() != nil {
			t.Errorf("after 25 hours: %+v, %v", st, l.Scrubber.CheckSegments())
		}
		stop()

		for range 3 { // runs that are too short for an interval, together longer than one
			l, stop = running(t, o)
			time.Sleep(7 * time.Hour)
			synctest.Wait()
			if st := l.Scrubber.Status(); time.Since(st.Oldest) > 23*time.Hour {
				t.Errorf("between restarts: %+v", st)
			}
			stop()
		}
		flipIn(t, dir, first, "000001.vlog", 60_000, 1)
		l, stop = running(t, o)
		if said.Len() > 0 || l.Scrubber.CheckSegments() != nil {
			t.Errorf("before anything was read: %s", said.String())
		}
		time.Sleep(3 * time.Hour)
		synctest.Wait()
		if err := l.Scrubber.CheckSegments(); err == nil || !strings.Contains(err.Error(), first) ||
			!strings.Contains(err.Error(), "restore the data directory from a backup") {
			t.Errorf("damage: %v", err)
		}
		if n := strings.Count(said.String(), "segment="+first); n != 1 {
			t.Errorf("said %d times:\n%s", n, said.String())
		}
		stop()

		l, stop = running(t, o)
		if st := l.Status(); l.Scrubber.CheckSegments() == nil || st[0].Error == "" || st[1].Error != "" {
			t.Errorf("forgotten over a restart: %+v", st)
		}
		flipIn(t, dir, first, "000001.vlog", 60_000, 1) // undo the damage
		l.Scrubber.Request()
		time.Sleep(time.Minute)
		synctest.Wait()
		if st := l.Scrubber.Status(); l.Scrubber.CheckSegments() != nil || st.Due != 0 || st.Damaged != 0 ||
			st.Segment != "" {
			t.Errorf("after a pass: %v, %+v", l.Scrubber.CheckSegments(), st)
		}
		stop()
	})
}

// TestPassingReadError: a segment that the disk gives correctly again soon counts as whole, also after a restart.
func TestPassingReadError(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		sealedDir(t, dir)
		o := storage.Options{Dir: dir, TailBytes: 1}
		l, stop := running(t, o)
		defer func() { stop() }()

		flip := func() { flipIn(t, dir, second, "000001.vlog", 500_000, 0x10) } // in a record of partition 3
		for _, c := range []struct {
			lasts, within time.Duration
			restart       bool
		}{{0, 15 * time.Second, false}, {time.Minute, 2 * time.Minute, false}, {time.Hour, time.Minute, true}} {
			flip()
			if _, err := readAll(l, 3, 0); !errors.Is(err, storage.ErrCorrupt) {
				t.Fatalf("read of a flipped bit: %v", err)
			}

			time.Sleep(c.lasts)
			synctest.Wait()
			if l.Scrubber.CheckSegments() == nil {
				t.Fatalf("damage is forgotten within %v", c.lasts)
			}
			if c.restart {
				stop()
				l, stop = running(t, o)
			}

			flip()
			time.Sleep(c.within)
			synctest.Wait()
			if _, err := readAll(l, 3, 0); err != nil || l.Scrubber.CheckSegments() != nil {
				t.Fatalf("%v after an error of %v: read: %v; check: %v", c.within, c.lasts, err, l.Scrubber.CheckSegments())
			}
		}
	})
}

// TestScrubAtOnce: a pass that is asked for at the very moment of the last check reads everything again.
func TestScrubAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		sealedDir(t, dir)
		l, stop := running(t, storage.Options{Dir: dir, TailBytes: 1})
		defer stop()

		for _, damaged := range []bool{false, true} {
			l.Scrubber.Request()
			for synctest.Wait(); l.Scrubber.Status().Due > 0; synctest.Wait() {
				time.Sleep(time.Microsecond)
			}
			if got := l.Scrubber.CheckSegments() != nil; got != damaged {
				t.Errorf("damaged %v: %v", damaged, l.Scrubber.CheckSegments())
			}
			flipIn(t, dir, first, "000001.vlog", 60_000, 1)
		}
	})
}

// TestScrubRate: a pass respects its rate limit, can be watched, and is stopped in the middle.
func TestScrubRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		sealedDir(t, dir) // 1.3 MB each
		l, stop := running(t, storage.Options{Dir: dir, TailBytes: 1,
			ScrubBytesPerSecond: storage.ScrubBytesPerSecondMin})
		l.Scrubber.Request()
		time.Sleep(time.Millisecond)
		synctest.Wait()
		var bytes int64

		for _, s := range l.Status()[:2] {
			for _, f := range s.Files {
				if filepath.Ext(f.Name) == ".vlog" {
					bytes += f.Size
				}
			}
		}

		began := time.Now()
		for l.Scrubber.Status().Due > 0 {
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
		}

		took, least := time.Since(began), time.Duration(bytes-2<<20)*time.Second/storage.ScrubBytesPerSecondMin
		if took < least || took > least+3*time.Second {
			t.Errorf("%d bytes took %v, want about %v", bytes, took, least)
		}

		l.Scrubber.Request()
		time.Sleep(time.Millisecond)
		synctest.Wait()
		if st := l.Scrubber.Status(); st.Segment == "" || st.Due == 0 || st.DueBytes == 0 {
			t.Errorf("in a pass: %+v", st)
		}
		stop() // in the middle of it: or the bubble would not end
	})
}

// A check at a limited rate gets through a segment that takes several steps to read.
func TestScrubOfALargeSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, storage.Options{TailBytes: 1})
		fill(t, l, 1, 25, 100_000)
		rotate(t, l, 1, 1)
		flush(t, l)

		status, err := l.Scrubber.VerifySegment(t.Context(), first, storage.ScrubBytesPerSecondMin)
		if err != nil || status.Error != "" {
			t.Errorf("the check has failed: %v, with the damage %q", err, status.Error)
		}
	})
}

// TestScrubAskedInACheck: a pass that is requested while a segment is read reads that segment again.
func TestScrubAskedInACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, damaged := range []bool{false, true} {
			dir := t.TempDir()
			sealedDir(t, dir)
			if damaged {
				flipIn(t, dir, first, "000001.vlog", 60_000, 1)
				flipIn(t, dir, second, "000001.vlog", 60_000, 1)
			}

			l, stop := running(t, storage.Options{Dir: dir, TailBytes: 1,
				ScrubBytesPerSecond: storage.ScrubBytesPerSecondMin})
			l.Scrubber.Request()
			time.Sleep(time.Millisecond)
			synctest.Wait()
			reading := l.Scrubber.Status().Segment
			l.Scrubber.Request()
			for l.Scrubber.Status().Segment == reading {
				time.Sleep(10 * time.Millisecond)
				synctest.Wait()
			}

			if st := l.Scrubber.Status(); reading == "" || st.Due != 2 {
				t.Errorf("damaged %v: after %q: %+v", damaged, reading, st)
			}
			stop()
		}
	})
}

// TestReadersNeverGetFlippedBits flips bits in files that are open and mapped: reads of what is damaged are CORRUPT,
// everything else stays right, and the segment is known to be damaged at once.
//
// Catalogue: D-05.
func TestReadersNeverGetFlippedBits(t *testing.T) {
	dir := t.TempDir()
	want := sealedDir(t, dir)
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	place(t, l)
	for p := range want {
		if got, err := readAll(l, p, 0); err != nil || !bytes.Equal(got, want[p]) {
			t.Fatalf("partition %d: %v", p, err)
		}
	}

	flipIn(t, dir, second, "000001.vlog", 500_000, 0x10) // in a record of partition 3
	got, err := readAll(l, 3, 0)
	if !errors.Is(err, storage.ErrCorrupt) || !bytes.HasPrefix(want[3], got) {
		t.Errorf("read of what is damaged: %d bytes, %v", len(got), err)
	}
	if st := l.Status(); st[1].Error == "" || st[0].Error != "" {
		t.Errorf("a read met damage, the status does not know: %+v", st)
	}
	if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, want[1]) {
		t.Errorf("what is whole in the same segment: %v", err)
	}

	table, err := filepath.Glob(filepath.Join(dir, "segments", first, "*.sst"))
	if err != nil || len(table) == 0 {
		t.Fatal(err)
	}

	flipIn(t, dir, first, filepath.Base(table[0]), 100, 1)
	st, err := l.Scrubber.VerifySegment(t.Context(), first, 0)
	if err != nil || !strings.Contains(st.Error, "CRC-32C of "+filepath.Base(table[0])) {
		t.Errorf("verify: %+v, %v", st, err)
	}
}

// TestDamagedIndexDoesNotEndTheProcess damages the index of a table that is open. An assertion in Badger then fails,
// which would end the process: here a read is CORRUPT instead.
//
// Catalogue: D-05.
func TestDamagedIndexDoesNotEndTheProcess(t *testing.T) {
	dir := t.TempDir()
	want := sealedDir(t, dir)
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	place(t, l)
	if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, want[1]) {
		t.Fatal(err)
	}

	tables, err := filepath.Glob(filepath.Join(dir, "segments", first, "*.sst"))
	if err != nil || len(tables) == 0 {
		t.Fatal(err)
	}

	for _, table := range tables {
		hideOffsets(t, table)
	}

	if _, err := readAll(l, 1, 0); !errors.Is(err, storage.ErrCorrupt) ||
		!strings.Contains(err.Error(), "Assert failed") {
		t.Errorf("read with a damaged index: %v", err)
	}
	if st := l.Status(); st[0].Error == "" || st[1].Error != "" {
		t.Errorf("a read met damage, the status does not know: %+v", st)
	}
}

// hideOffsets makes the index of a table lack its list of blocks. A table ends with its index, the length of that, a
// checksum and its length; the index is a flatbuffer, whose first field is the list.
func hideOffsets(t *testing.T, table string) {
	t.Helper()
	data, err := os.ReadFile(table)
	if err != nil {
		t.Fatal(err)
	}

	end := len(data) - 4
	end -= int(binary.BigEndian.Uint32(data[end:])) + 4
	index := end - int(binary.BigEndian.Uint32(data[end:]))
	root := index + int(binary.LittleEndian.Uint32(data[index:]))
	fields := root - int(int32(binary.LittleEndian.Uint32(data[root:])))
	f, err := os.OpenFile(table, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}

	_, err = f.WriteAt([]byte{0, 0}, int64(fields+4))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// The files of the active segment are sparse. Its status shows the space that they take.
func TestDiskBytesOfActiveSegment(t *testing.T) {
	st := open(t, storage.Options{Dir: t.TempDir()}).Status()[0]
	if n := st.DiskBytes(); st.State != storage.StateActive || n == 0 || n > storage.SegmentBytesDefault/2 {
		t.Errorf("an empty segment is %s and takes %d MiB", st.State, n>>20)
	}
}

// TestVerifySegment: by name; one that is not sealed is only described; one that is not there is an error; ctx ends it.
func TestVerifySegment(t *testing.T) {
	dir := t.TempDir()
	sealedDir(t, dir)
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	before := time.Now()
	st, err := l.Scrubber.VerifySegment(t.Context(), first, 0)
	if err != nil || st.Error != "" || st.State != storage.StateSealed ||
		st.Checked.Before(before.Truncate(time.Millisecond)) {
		t.Errorf("%+v, %v", st, err)
	}
	if st, err := l.Scrubber.VerifySegment(t.Context(), "0000000003-0000000003", 0); err != nil ||
		st.State != storage.StateActive || !st.Checked.IsZero() {
		t.Errorf("active: %+v, %v", st, err)
	}

	if _, err := l.Scrubber.VerifySegment(t.Context(), "0000000009-0000000009", 0); !errors.Is(err, storage.ErrNoSegment) {
		t.Errorf("no such segment: %v", err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Scrubber.VerifySegment(ctx, first, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

// TestDamagedStays: a damaged segment is not merged, however dead it is, and its neighbours are; once nothing in it can
// be read it may be deleted.
func TestDamagedStays(t *testing.T) {
	dir := t.TempDir()
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	segmentsOf(t, l, 5, 10, 1000, 1)
	flipIn(t, dir, second, "000001.vlog", 5000, 1)
	if _, err := l.Scrubber.VerifySegment(t.Context(), second, 0); err != nil || l.Scrubber.CheckSegments() == nil {
		t.Fatalf("%v, %v", err, l.Scrubber.CheckSegments())
	}

	perSegment := slices.Collect(l.Status()[0].Extents.All())[0].Next
	l.Trim(1, 2*perSegment-2)
	if err := l.Lead(t.Context(), storage.Keeping(l.PlanMerge)); err != nil {
		t.Fatal(err)
	}
	if st := l.Status(); st[0].Name != second || st[0].Error == "" {
		t.Errorf("after compaction: %+v", st[0])
	}

	l.Trim(1, 2*perSegment)
	if err := l.Lead(t.Context(), storage.Keeping(l.PlanMerge)); err != nil {
		t.Fatal(err)
	}
	if st := l.Status(); st[0].Name == second || l.Scrubber.CheckSegments() != nil {
		t.Errorf("nothing in it can be read, and it is still there: %+v", st[0])
	}
}

// TestFindingsFile: damage in SCRUB costs a check, and nothing else.
func TestFindingsFile(t *testing.T) {
	dir := t.TempDir()
	want := sealedDir(t, dir)
	l := open(t, storage.Options{Dir: dir, TailBytes: 1})
	if _, err := l.Scrubber.VerifySegment(t.Context(), first, 0); err != nil {
		t.Fatal(err)
	}

	good, err := os.ReadFile(filepath.Join(dir, "SCRUB"))
	if err != nil {
		t.Fatal(err)
	}

	for i := range 8 * len(good) {
		bad := bytes.Clone(good)
		bad[i/8] ^= 1 << (i % 8)
		if storage.FindingsParse(bad) == nil {
			t.Fatalf("bit %d of SCRUB is not noticed", i)
		}
	}

	l.Close()
	for range format.DataFolder.Newest() { // it is written in the first version
		if err := storage.WriteNewer(filepath.Join(dir, "SCRUB")); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := storage.Open(storage.Options{Dir: dir}); !errors.Is(err, storage.ErrNewer) {
		t.Fatalf("a newer file would be overwritten: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "SCRUB"), good[:len(good)-1], 0o600); err != nil {
		t.Fatal(err)
	}

	l = open(t, storage.Options{Dir: dir, TailBytes: 1})
	place(t, l)
	if got, err := readAll(l, topic.PartitionID(1), 0); err != nil || !bytes.Equal(got, want[1]) ||
		l.Scrubber.CheckSegments() != nil {
		t.Errorf("%v, %v", err, l.Scrubber.CheckSegments())
	}
}

func TestSegmentIsDeletedWhileTheScrubOpensIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isScrubbing atomic.Bool
		pause := func(_ []string, a slog.Attr) slog.Attr {
			if strings.Contains(a.Value.String(), "tables opened") && isScrubbing.Swap(false) {
				time.Sleep(time.Minute) // Badger has yet to open the value log.
			}
			return a
		}

		// Any error in the log fails the test.
		logs := slog.NewTextHandler(logtest.Writer(t, io.Discard),
			&slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: pause})
		dir := t.TempDir()
		l := open(t, storage.Options{Dir: dir, TailBytes: 1, Logger: slog.New(logs)})
		segmentsOf(t, l, 3, 10, 100, 1)

		isScrubbing.Store(true)
		var scrub sync.WaitGroup
		scrub.Go(func() {
			if _, err := l.Scrubber.VerifySegment(t.Context(), first, 0); !errors.Is(err, storage.ErrNoSegment) {
				t.Errorf("got %v, want no such segment", err)
			}
		})
		synctest.Wait()

		l.Trim(1, 20)
		compact(t, l)
		scrub.Wait()
		if got := folders(t, dir); got != "2-2 3-3 4-4" {
			t.Errorf("the folders are %s", got)
		}
	})
}
