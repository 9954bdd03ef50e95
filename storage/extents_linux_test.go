package storage

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// wideSummary has too many extents for a page.
func wideSummary() *Summary {
	summary := &Summary{ID: plan.ID{First: 1, Last: 1}, Version: format.First}
	for id := range topic.PartitionID(100) {
		summary.Extents.list = append(summary.Extents.list, Extent{Partition: id + 1, Next: 1})
	}
	return summary
}

// TestLookingForReceivedSegmentsWritesNothing: an install looks for all of them again before each one that it fetches.
func TestLookingForReceivedSegmentsWritesNothing(t *testing.T) {
	l, summary := newLog(Options{Dir: t.TempDir(), IndexBytes: 1}), wideSummary()
	e := listed(summary)
	dir := filepath.Join(l.options.Dir, installDir, e.Name())
	if err := errors.Join(os.MkdirAll(dir, 0o700),
		os.WriteFile(filepath.Join(dir, summaryFile), summary.append(nil), 0o600)); err != nil {
		t.Fatal(err)
	}
	if l.Importer.segmentFor(&e).summary.Load().Extents.file != nil {
		t.Error("a look has made a file")
	}

	list, err := l.Importer.segmentsFor([]ListedSegment{e}, l.Importer.segmentFor)
	if err != nil || list[0].summary.Load().Extents.file == nil {
		t.Errorf("the extents of a segment to install are not in a file: %v", err)
	}
}

// TestExtentsLeaveRoomForAStart: the active segment and the raft log are opened after the files of the index are made.
func TestExtentsLeaveRoomForAStart(t *testing.T) {
	s, summary := newLog(Options{Dir: t.TempDir(), IndexBytes: 1}).extents, wideSummary()
	s.spare = math.MaxInt64
	s.keep(summary)
	if summary.Extents.file != nil || summary.Extents.Len() != 100 {
		t.Error("the index has taken the last room")
	}
}

func TestExtentsOfSomePartitions(t *testing.T) {
	x := NewExtents(Extent{Partition: 2}, Extent{Partition: 4}, Extent{Partition: 6})
	for _, ids := range [][]topic.PartitionID{{2, 3, 6}, {1, 2, 3, 6, 7}} {
		if got := slices.Collect(x.Of(ids)); !slices.Equal(got, []Extent{{Partition: 2}, {Partition: 6}}) {
			t.Errorf("%v: %v", ids, got)
		}
	}
}
