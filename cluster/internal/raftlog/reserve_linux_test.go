package raftlog_test

import (
	"errors"
	"log/slog"
	"os"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/storage"
)

const smallFileBytes = 1 << 20

// TestVotesAreStoredOnADiskThatStaysFull: another process takes all free space again after each vote.
func TestVotesAreStoredOnADiskThatStaysFull(t *testing.T) {
	log, reserve, dir := openOnSmallDisk(t)

	// The second round needs a reserve that has got its space back.
	for range 2 {
		if err := reserve.Refill(storage.Space{Free: 1 << 30}); err != nil {
			t.Fatal(err)
		}

		filler, err := os.CreateTemp(dir, "filler")
		if err != nil {
			t.Fatal(err)
		}
		defer filler.Close()

		for term := range uint64(12) {
			if _, err := filler.Write(make([]byte, 4*smallFileBytes)); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("filling the disk ended with %v, want ENOSPC", err)
			}
			if err := log.SetUint64([]byte("CurrentTerm"), term); err != nil {
				t.Fatalf("term %d: %v", term, err)
			}
		}

		if err := filler.Truncate(0); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCopiedReserveIsAllocatedAgain: after cp or mv to another disk, the file is there without its space.
func TestCopiedReserveIsAllocatedAgain(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/RESERVE", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	if err := raftlog.NewReserve(dir, smallFileBytes).Refill(storage.Space{Free: 1 << 30}); err != nil {
		t.Fatal(err)
	}

	var file syscall.Stat_t
	if err := syscall.Stat(dir+"/RESERVE", &file); err != nil || file.Blocks*512 < smallFileBytes {
		t.Errorf("the reserve has %d bytes on the disk, want %d: %v", file.Blocks*512, smallFileBytes, err)
	}
}

// TestFailedRotationNamesTheFullDisk: the cause chooses the exit code, and tells the operator what to do.
func TestFailedRotationNamesTheFullDisk(t *testing.T) {
	log, _, dir := openOnSmallDisk(t)

	var err error
	for err == nil { // This uses up the inodes.
		_, err = os.MkdirTemp(dir, "filler")
	}

	err = nil
	for index := uint64(1); err == nil; index++ {
		err = log.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, smallFileBytes/4)})
	}

	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}
}

// openOnSmallDisk opens a log on a disk with room for four of its files. Its reserve is still empty.
func openOnSmallDisk(t *testing.T) (log *raftlog.Log, reserve *raftlog.Reserve, dir string) {
	dir = t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4m,nr_inodes=32"); err != nil {
		t.Skipf("a small file system cannot be mounted here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })

	if err := raftlog.Create(dir); err != nil {
		t.Fatal(err)
	}

	reserve = raftlog.NewReserve(dir, smallFileBytes)
	log, err := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: smallFileBytes, Reserve: reserve,
		Logger: slog.New(slog.DiscardHandler), OnFatal: func(error) {}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })

	return log, reserve, dir
}
