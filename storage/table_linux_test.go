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
		failpoint.Arm("seal.table", failpoint.Hang, 1)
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

// TestSmallValues: values that are stored in tables fill many memtables, in one write and in several.
func TestSmallValues(t *testing.T) {
	suite.Need(t, suite.Check)
	l, stop := started(t, storage.Options{Dir: t.TempDir(), TailBytes: 1})
	defer stop()

	const partitions, each = 1500, 8
	var want [partitions][]byte
	for i := range each {
		var list []storage.Batch
		for p := range partitions {
			b := stored(topic.PartitionID(p+1), topic.Offset(2*i), 2, int64(i), 400)
			want[p], list = append(want[p], b.Raw...), append(list, b)
		}
		if err := l.Append(list); err != nil {
			t.Fatal(err)
		}
	}

	rotate(t, l, 1, 100)
	if err := l.WaitSealed(t.Context(), 1); err != nil {
		t.Fatal(err)
	}

	for p := range partitions {
		if got, err := readAll(l, topic.PartitionID(p+1), 0); err != nil || !bytes.Equal(got, want[p]) {
			t.Fatalf("partition %d: %d bytes, want %d: %v", p+1, len(got), len(want[p]), err)
		}
	}
}
