package storage_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
)

// The disks take no memory, because tmpfs allocates only what is written.
func TestDefaultGuardIsATenthOfTheDiskOrThreeSegments(t *testing.T) {
	for name, c := range map[string]struct {
		disk         string
		segmentBytes int64
		guard        uint64
	}{
		"a tenth":        {disk: "100g", guard: 10 << 30},
		"three segments": {disk: "16g", segmentBytes: 1 << 30, guard: 3 << 30},
	} {
		t.Run(name, func(t *testing.T) {
			l := open(t, storage.Options{Dir: smallDisk(t, c.disk), SegmentBytes: c.segmentBytes})
			space := l.Space()

			space.Free = c.guard
			if space.Full() {
				t.Errorf("%+v counts as full, want the guard %d", space, c.guard)
			}
			space.Free--
			if !space.Full() {
				t.Errorf("%+v does not count as full, want the guard %d", space, c.guard)
			}
		})
	}
}

func TestRaftLogFilesHave4To64MiB(t *testing.T) {
	for segmentBytes, want := range map[int64]int64{1 << 20: 4 << 20, 1 << 40: 64 << 20} {
		if got := storage.LogFileBytes(segmentBytes); got != want {
			t.Errorf("with segments of %d bytes, a file has %d bytes, want %d", segmentBytes, got, want)
		}
	}
}
