package storage_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// smallDisk is a file system of the given number of bytes.
func smallDisk(t *testing.T, bytes string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+bytes); err != nil {
		t.Skipf("a small file system cannot be mounted here: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// takeAll takes every free block. give gives them back.
func takeAll(t *testing.T, dir string) (give func()) {
	t.Helper()
	name := filepath.Join(dir, "filler")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	for block := make([]byte, 4096); err == nil; {
		_, err = f.Write(block)
	}

	if !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}

	return func() {
		if err := os.Remove(name); err != nil {
			t.Error(err)
		}
	}
}

// started opens a log and runs it.
func started(t *testing.T, o storage.Options) (l *storage.Log, stop func()) {
	t.Helper()
	o.OnFatal = func(err error) { t.Errorf("fail-stop: %v", err) }
	l, err := storage.Open(o)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := l.Run(ctx); err != nil {
			t.Error(err)
		}
	})

	return l, func() {
		cancel()
		running.Wait()
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestFullDiskAtASealDoesNotKillTheProcess: another process takes the last block just before the last table of a
// segment is written. No signal ends the process; the segment is sealed once there is space again.
//
// Catalogue: D-07.
func TestFullDiskAtASealDoesNotKillTheProcess(t *testing.T) {
	suite.Need(t, suite.Check)
	disk := smallDisk(t, "300m")
	synctest.Test(t, func(t *testing.T) {
		l, stop := started(t, storage.Options{Dir: filepath.Join(disk, "log"), SegmentBytes: 16 << 20, GuardBytes: 1,
			TailBytes: 1})
		want := fill(t, l, 1, 30, 5000)
		synctest.Wait()
		failpoint.Arm("seal.close", failpoint.Hang, 1)
		failpoint.Arm("seal.room", failpoint.Hang, 1)
		rotate(t, l, 1, 100)
		synctest.Wait() // the next segment is open: sealing holds a lock that opening needs
		failpoint.Release()
		synctest.Wait()
		give := takeAll(t, disk)
		failpoint.Disarm()
		time.Sleep(10 * time.Second)
		if _, sealed := l.Head(); sealed {
			t.Error("the segment is sealed on a full disk")
		}
		if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, bytes.Join(want, nil)) {
			t.Errorf("while sealing waits, %d bytes came back, %v", len(got), err)
		}

		give()
		if err := l.WaitSealed(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, bytes.Join(want, nil)) {
			t.Errorf("%d bytes came back, %v", len(got), err)
		}
		stop()
	})
}

// TestLastBlockIsTakenWhileTheLastTableIsWritten: the disk is nearly full, and another process takes the rest after
// every check has passed. The log goes on serving reads, and can be sealed or closed.
func TestLastBlockIsTakenWhileTheLastTableIsWritten(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, spaceReturns := range []bool{true, false} {
		disk := smallDisk(t, "300m")
		synctest.Test(t, func(t *testing.T) {
			l, stop := started(t, storage.Options{Dir: filepath.Join(disk, "log"), SegmentBytes: 16 << 20, GuardBytes: 1,
				TailBytes: 1})
			defer stop()

			want := bytes.Join(fill(t, l, 1, 30, 5000), nil)
			wantRecords := func() {
				t.Helper()
				if got, err := readAll(l, 1, 0); err != nil || !bytes.Equal(got, want) {
					t.Errorf("got %d bytes, %v; want %d", len(got), err, len(want))
				}
			}

			synctest.Wait()
			failpoint.Arm("seal.close", failpoint.Hang, 1)
			failpoint.Arm("seal.table", failpoint.Hang, 1)
			rotate(t, l, 1, 100)
			synctest.Wait()

			// The ballast then makes room for the table, until that is taken too.
			if err := os.Mkdir(filepath.Join(disk, "other"), 0o700); err != nil {
				t.Fatal(err)
			}
			give := takeAll(t, disk)
			failpoint.Release()
			synctest.Wait()
			giveRest := takeAll(t, filepath.Join(disk, "other"))
			failpoint.Disarm()

			time.Sleep(10 * time.Second)
			wantRecords()
			if _, sealed := l.Head(); sealed {
				t.Error("the segment is sealed on a full disk")
			}
			if !spaceReturns {
				return
			}

			give()
			giveRest()
			if err := l.WaitSealed(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			wantRecords()
		})
	}
}

// appendSmallValues appends 1.3 MB in values that Badger stores in its tables, and adds them to want.
func appendSmallValues(t *testing.T, l *storage.Log, want map[topic.PartitionID][]byte) {
	t.Helper()
	var list []storage.Batch
	for p := topic.PartitionID(1); p <= 1500; p++ {
		b := stored(p, l.NextOffset(p), 2, 1, 400)
		want[p] = append(want[p], b.Raw...)
		list = append(list, b)
	}
	check(t, l.Append(list))
}

func checkPartitions(t *testing.T, l *storage.Log, want map[topic.PartitionID][]byte) {
	t.Helper()
	for p := range want {
		if got, err := readAll(l, p, 0); err != nil || !bytes.Equal(got, want[p]) {
			t.Fatalf("partition %d: %d bytes, want %d: %v", p, len(got), len(want[p]), err)
		}
	}
}

// TestFullDiskEndsNoProcessWithAnyMemtable: the disk fills and stays full, while the memtable is empty, half full,
// nearly full, or no longer the first one. The writer waits, and the log can be closed.
//
// Catalogue: D-07.
func TestFullDiskEndsNoProcessWithAnyMemtable(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, before := range []int{0, 3, 6, 9} {
		disk := smallDisk(t, "300m")
		synctest.Test(t, func(t *testing.T) {
			l, stop := started(t, storage.Options{Dir: filepath.Join(disk, "log"), SegmentBytes: 16 << 20,
				GuardBytes: 1, TailBytes: 1})
			want := map[topic.PartitionID][]byte{}
			write := func(times int) {
				for range times {
					appendSmallValues(t, l, want)
					time.Sleep(5 * time.Second)
				}
			}

			write(before)
			give := takeAll(t, disk)
			write(8)
			if err := l.Stuck(); !errors.Is(err, unix.ENOSPC) {
				t.Errorf("after %d writes and a full disk, the writer waits for %v; want disk space", before, err)
			}

			give()
			time.Sleep(time.Minute)
			check(t, l.Stuck())
			checkPartitions(t, l, want)

			takeAll(t, disk)
			stop()
		})
	}
}

// TestClosingNeedsNoSpace: the log is closed on a full disk, and its memtable is larger than its ballast.
//
// Catalogue: D-07.
func TestClosingNeedsNoSpace(t *testing.T) {
	suite.Need(t, suite.Check)
	disk := smallDisk(t, "300m")
	dir := filepath.Join(disk, "log")

	// The log does not run, so it has no next segment whose space closing would free.
	l, err := storage.Open(storage.Options{Dir: dir, SegmentBytes: 16 << 20, GuardBytes: 1})
	check(t, err)
	appendSmallValues(t, l, map[topic.PartitionID][]byte{})
	flush(t, l)

	ballasts, _ := filepath.Glob(filepath.Join(dir, "segments", "*", "BALLAST"))
	if len(ballasts) != 1 {
		t.Fatalf("the ballasts are %q, want one", ballasts)
	}
	check(t, os.Truncate(ballasts[0], 0))

	takeAll(t, disk)
	check(t, l.Close())
}

// TestLogOpensOnAFullDisk: appended batches are readable from memory until the queue is full. Append then waits, which
// the log reports, and which does not hold up a stop.
//
// Catalogue: D-07.
func TestLogOpensOnAFullDisk(t *testing.T) {
	suite.Need(t, suite.Check)
	disk := smallDisk(t, "300m")
	synctest.Test(t, func(t *testing.T) {
		o := storage.Options{Dir: filepath.Join(disk, "log"), SegmentBytes: 16 << 20, GuardBytes: 1, QueueBytes: 1 << 20}
		_, stop := started(t, o)
		stop()

		give := takeAll(t, disk)
		l, stop := started(t, o)
		defer stop()

		want := map[topic.PartitionID][]byte{}
		check(t, l.Blocked())
		appendSmallValues(t, l, want)
		checkPartitions(t, l, want)

		var appending sync.WaitGroup
		appending.Go(func() { appendSmallValues(t, l, want) })
		synctest.Wait()
		if err := l.Blocked(); !errors.Is(err, unix.ENOSPC) {
			t.Errorf("Append waits for %v; want disk space", err)
		}
		l.Unblock()
		appending.Wait()

		give()
		time.Sleep(time.Minute)
		check(t, l.Stuck())
		rotate(t, l, 1, 100)
		check(t, l.WaitSealed(t.Context(), 1))
		checkPartitions(t, l, want)
	})
}

// TestSmallValues: values that are stored in tables fill many memtables, in one write and in several.
func TestSmallValues(t *testing.T) {
	suite.Need(t, suite.Check)
	l, stop := started(t, storage.Options{Dir: t.TempDir(), TailBytes: 1})
	defer stop()

	want := map[topic.PartitionID][]byte{}
	for range 8 {
		appendSmallValues(t, l, want)
	}

	rotate(t, l, 1, 100)
	if err := l.WaitSealed(t.Context(), 1); err != nil {
		t.Fatal(err)
	}

	checkPartitions(t, l, want)
}
