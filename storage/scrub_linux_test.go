package storage_test

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/storage"
)

// bytesFromDisk returns how much this process reads from disks during a call.
func bytesFromDisk(t *testing.T, call func()) int64 {
	var before, after unix.Rusage
	check(t, unix.Getrusage(unix.RUSAGE_SELF, &before))
	call()
	check(t, unix.Getrusage(unix.RUSAGE_SELF, &after))
	return (after.Inblock - before.Inblock) * 512
}

// The read-back leaves a segment open, with all its pages mapped. A later check must still read the disk.
func TestScrubReadsAnOpenSegmentFromDisk(t *testing.T) {
	const batches, body = 25, 100_000
	const bytes = 2 * batches * body

	l := open(t, storage.Options{TailBytes: 1})
	fill(t, l, 1, batches, body)
	rotate(t, l, 1, 1)
	readBack := bytesFromDisk(t, func() { flush(t, l) })
	if readBack < bytes {
		t.Skip("the kernel counts no reads of a disk for the temporary folder")
	}

	read := bytesFromDisk(t, func() {
		_, err := l.VerifySegment(t.Context(), first, 0)
		check(t, err)
	})

	// The kernel may keep some pages that it is busy with.
	if read < bytes/2 {
		t.Errorf("%d of %d bytes came from the disk", read, bytes)
	}
}
