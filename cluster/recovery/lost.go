package recovery

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Range is a range of offsets in a partition.
type Range struct {
	Topic     topic.Name   `json:"topic"`
	Partition uint32       `json:"partition"`
	First     topic.Offset `json:"first"`
	Last      topic.Offset `json:"last"`
}

func (r Range) compare(o Range) int {
	return cmp.Or(cmp.Compare(r.Topic, o.Topic), cmp.Compare(r.Partition, o.Partition), cmp.Compare(r.First, o.First))
}

// replaceLost gives the stream a placeholder for each segment that the operator ignores and that has no copy. A
// placeholder covers the lost offsets with void batches. A missing range instead would make the node wait for a repair
// (docs/internals/recovery.md).
func (r *replayer) replaceLost() error {
	if !r.stream.HasLostSegments() {
		return nil
	}

	view, err := r.stream.State()
	if err != nil {
		return err
	}

	// The lost offsets are those that the state expects on disk and that no remaining segment describes.
	var partitions []storage.PartitionRange
	for part := range view.Partitions() {
		partitions = append(partitions, storage.PartitionRange{Partition: part.ID, Low: part.Local(), Next: part.Next})
	}

	var segments []storage.SnapshotSegment
	err = r.stream.Describe(func(s archive.Segment, description []byte, lost bool) {
		segments = append(segments, storage.SnapshotSegment{ID: s.ID, Description: description, Lost: lost})
	})
	if err != nil {
		return err
	}

	placeholders, err := storage.Placeholders(r.stream.Head(), segments, partitions)
	for i, placeholder := range placeholders {
		r.stream.Replace(i, placeholder.Chunks)
		r.lost = append(r.lost, placeholder.Ranges...)
	}
	return err
}

// lostRecords returns the parts of ranges that are neither deleted nor tiered in a state.
func lostRecords(view *state.View, ranges []storage.PartitionRange) (list []Range) {
	for _, r := range ranges {
		if p, ok := view.Partition(r.Partition); ok && p.Local() < r.Next {
			list = append(list, Range{p.Topic, p.Index, max(p.Local(), r.Low), r.Next - 1})
		}
	}
	slices.SortFunc(list, Range.compare)
	return list
}
