package storage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// voidCountMax is the maximum number of offsets that one batch of a placeholder covers.
const voidCountMax = 1 << 20

// SnapshotSegment is a segment of a snapshot whose parts are stored one by one.
type SnapshotSegment struct {
	ID          plan.ID
	Description []byte // the payload of its first chunk; a lost segment has none, unless it is the last segment
	Lost        bool
}

// Placeholder takes the place of a lost segment in a snapshot. It covers the offsets of the lost records with void
// batches, which have no records, so that the offsets of each partition stay dense.
type Placeholder struct {
	Ranges []PartitionRange // by partition
	Chunks []snapshot.Chunk // without the checkpoint
}

// Placeholders returns a placeholder for each lost segment, keyed by its index in segments. Together they cover the
// offsets of the partitions that the other segments lack. An error wraps snapshot.ErrCorrupt.
func Placeholders(head *snapshot.Head, segments []SnapshotSegment,
	partitions []PartitionRange) (map[int]*Placeholder, error) {
	summaries := make([]*Summary, len(segments))
	out := map[int]*Placeholder{}
	for i, s := range segments {
		var err error
		if !s.Lost || i == len(segments)-1 {
			summaries[i], err = parseSummary(s.Description)
		}
		if err != nil {
			return nil, fmt.Errorf("segment %s: %w", s.ID, inSnapshot(err))
		}
	}

	// Make an empty summary for each lost segment. The description of the last segment is never lost, because it is also
	// stored with the checkpoint. It supplies the fields that the header lacks.
	last := *summaries[len(segments)-1]
	for i, s := range segments {
		if !s.Lost {
			continue
		}

		summary := &Summary{ID: s.ID, From: head.Segments[i].From, Version: last.Version,
			End: LogPosition{Index: head.Segments[i].Index, Term: last.End.Term}}
		if i == len(segments)-1 {
			summary.Chunks = last.Chunks
			summary.ChunkSum = last.ChunkSum
		}
		summaries[i] = summary
		out[i] = &Placeholder{Chunks: []snapshot.Chunk{{Kind: snapshot.KindSegment}}}
	}

	// The values of a segment must be in key order, so fill the partitions by ID.
	byID := func(a, b PartitionRange) int { return cmp.Compare(a.Partition, b.Partition) }
	for _, p := range slices.SortedFunc(slices.Values(partitions), byID) {
		if err := fillPartition(p, summaries, out); err != nil {
			return nil, inSnapshot(err)
		}
	}

	// The description is the first chunk, but its totals are known only now.
	for i, p := range out {
		p.Chunks[0].Payload = summaries[i].append(nil)
	}
	return out, nil
}

// fillPartition finds the gaps in the offsets of a partition, and adds each to the last placeholder between the two
// segments around that gap.
func fillPartition(p PartitionRange, summaries []*Summary, out map[int]*Placeholder) error {
	next := p.Low // the first offset that is not covered yet
	timeMs := int64(0)
	lost := -1 // the index of the last lost segment since the previous extent
	for i := 0; i <= len(summaries); i++ {
		// An extra iteration treats the end of the partition as an empty extent, to find a gap before the end.
		e := Extent{Base: p.Next}
		ok := i == len(summaries)
		if out[i] != nil {
			lost = i
		} else if !ok {
			e, ok = summaries[i].Extents.Find(p.Partition)
		}

		if !ok {
			continue
		}

		if lost >= 0 && next < e.Base {
			if err := out[lost].add(summaries[lost], PartitionRange{p.Partition, next, e.Base}, timeMs); err != nil {
				return err
			}
		}

		next = max(next, e.Next)
		timeMs = e.LastMs
		lost = -1
	}

	return nil
}

// add covers a range with void batches. timeMs is the time of the batch before them, because append times must never
// decrease.
func (p *Placeholder) add(summary *Summary, r PartitionRange, timeMs int64) error {
	p.Ranges = append(p.Ranges, r)
	for base := r.Low; base < r.Next; base += voidCountMax {
		void := batch.VoidMeta(uint32(min(r.Next-base, topic.Offset(voidCountMax))))
		void.Partition = r.Partition
		void.BaseOffset = base
		void.TimeMs = timeMs
		value := batch.Append(nil, &void, nil)
		if err := summary.add(r.Partition, base, value); err != nil {
			return err
		}
		p.Chunks = append(p.Chunks, snapshot.ValueChunk(r.Partition, base, value))
	}

	return nil
}
