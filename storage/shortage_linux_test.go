package storage_test

import (
	"errors"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestMergeWaitsForDescriptors: whichever file a merge cannot open, the error is one after which Run tries again.
func TestMergeWaitsForDescriptors(t *testing.T) {
	suite.Need(t, suite.Full)
	l := open(t, storage.Options{TailBytes: 1})
	segmentsOf(t, l, 5, 10, 100, 1)
	check(t, l.ApplyMerge(l.PlanRun(1, 3)))
	for spare := 0; ; spare++ {
		l.CloseSealed()
		restore := processtest.LimitFiles(t, spare)
		err := l.Compact(t.Context())
		restore()
		if err == nil {
			break
		} else if !errors.Is(err, syscall.EMFILE) || errors.Is(err, storage.ErrFailed) || spare == 100 {
			t.Fatalf("with %d free descriptors: %v", spare, err)
		}
	}

	check(t, l.Scrubber.CheckSegments())
	if l.Status()[0].Last != 3 {
		t.Errorf("segments %v, want the first three merged", names(l))
	}
}

// TestVerifyWithoutDescriptors: a check that cannot open a file fails. It does not call the segment damaged.
func TestVerifyWithoutDescriptors(t *testing.T) {
	dir := t.TempDir()
	segmentsOf(t, open(t, storage.Options{Dir: dir, TailBytes: 1}), 1, 10, 100, 1)
	for spare := 0; ; spare++ {
		restore := processtest.LimitFiles(t, spare)
		err := storage.Verify(t.Context(), dir, nil, func(s storage.SegmentStatus) {
			if s.Error != "" {
				t.Errorf("with %d free descriptors, segment %s is reported as damaged: %s", spare, s.Name, s.Error)
			}
		})

		restore()
		if err == nil {
			return
		} else if !errors.Is(err, syscall.EMFILE) || spare == 100 {
			t.Fatalf("with %d free descriptors: %v", spare, err)
		}
	}
}
