package storage_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/diskreads"
)

// The read-back leaves a segment open, with all its pages mapped. A later check must still read the disk.
func TestScrubReadsAnOpenSegmentFromDisk(t *testing.T) {
	diskreads.Need(t)

	const batches, body = 25, 100_000
	const bytes = 2 * batches * body

	l := open(t, storage.Options{TailBytes: 1})
	fill(t, l, 1, batches, body)
	rotate(t, l, 1, 1)
	readBack := diskreads.During(t, func() { flush(t, l) })
	if readBack < bytes/2 {
		t.Errorf("the read-back took %d of %d bytes from the disk", readBack, bytes)
	}

	read := diskreads.During(t, func() {
		_, err := l.Scrubber.VerifySegment(t.Context(), first, 0)
		check(t, err)
	})

	// The kernel may keep some pages that it is busy with.
	if read < bytes/2 {
		t.Errorf("%d of %d bytes came from the disk", read, bytes)
	}
}
