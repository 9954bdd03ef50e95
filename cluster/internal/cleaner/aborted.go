package cleaner

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// cleanAborted removes the records of aborted transactions from topics of any kind, so that the state can forget these
// transactions. It waits until there are many, because most go with retention at no cost.
func (c *Cleaner) cleanAborted(ctx context.Context) (err error) {
	if !c.HasManyAborted() {
		return nil
	}

	view := c.View()
	segments, complete := c.Log.Sealed()
	if !complete || !c.Log.HasMerged(view.Layout().Generation) { // the segments must be those of the layout
		return nil
	}

	// Segments are cleaned oldest first. The loop stops at a failure, because reached must not pass a segment that still
	// has aborted records.
	spans := view.AbortedSpans()
	reached := map[topic.PartitionID]topic.Offset{}
	for _, s := range segments {
		if failed := c.removeAborted(ctx, view, s, spans, reached); failed != nil {
			err = fmt.Errorf("aborted records in segment %s: %w", s.ID, failed)
			break
		}
	}

	// Record the progress, even after a failure.
	var positions []topic.Position
	for id, at := range reached {
		positions = append(positions, topic.Position{Partition: id, Offset: at})
	}

	for some := range slices.Chunk(positions, state.MarkCleanMax) {
		if err := c.Propose(ctx, state.Encode(&state.MarkClean{Below: some, Aborted: true})); err != nil {
			return err
		}
	}

	// If many are left, their records are in the active segment. Rotate it, so that a later call can rewrite it.
	if nowMs := c.NowMs(); err == nil && nowMs >= c.abortedMs && c.HasManyAborted() {
		c.abortedMs = nowMs + overdueEveryMs
		return c.Propose(ctx, state.Encode(&state.RotateSegment{Segment: view.Segment()}))
	}
	return err
}

// removeAborted rewrites a segment without its aborted records. If that works, it advances reached, the offsets below
// which partitions have no aborted records.
func (c *Cleaner) removeAborted(ctx context.Context, view *state.View, sealed storage.Sealed,
	spans map[topic.PartitionID]topic.OffsetRange, reached map[topic.PartitionID]topic.Offset) error {
	s := candidate{Sealed: sealed}
	ends := map[topic.PartitionID]topic.Offset{}
	for e := range sealed.Extents.All() {
		p, exists := view.Partition(e.Partition)
		span := spans[e.Partition]
		from := max(span.From, p.Local(), reached[p.ID])
		end := min(span.End, e.Next)
		if !exists || from >= end {
			continue
		}

		// This pass has no window of keys, so it lists only aborted records.
		reader := &pass{log: c.Log, yield: c.Yield, view: view, part: &partition{Partition: p}}
		_, err := reader.read(ctx, from, end, func(b *batch.Batch) (bool, error) {
			if !view.Aborted(&b.Meta) {
				reader.adjacent = false // this batch stays, so the next run of offsets must not span it
				return true, nil
			}
			return true, reader.checkBatch(b, sealed.ID.Last)
		})
		if err != nil {
			return err
		}

		reader.closeList()
		s.lists = append(s.lists, reader.found...)
		ends[p.ID] = end
	}

	if err := c.merge(ctx, &s); err != nil {
		return err
	}

	maps.Copy(reached, ends)
	return nil
}
