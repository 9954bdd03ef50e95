package storage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// voidCountMax is the most offsets of one batch in a placeholder.
const voidCountMax = 1 << 20

// SnapshotSegment is a segment of a snapshot whose parts are stored one by one.
type SnapshotSegment struct {
	ID          plan.ID
	Description []byte // the payload of its first chunk; only the last segment has one if it is lost
	Lost        bool
}

// Placeholder takes the place of a lost segment in a snapshot. It has the offsets of its records, in void batches.
type Placeholder struct {
	Ranges []PartitionRange // by partition
	Chunks []snapshot.Chunk // without the checkpoint
}

// Placeholders returns one for each lost segment, by position. Together they have the offsets of partitions that
// the other segments lack. An error wraps snapshot.ErrCorrupt.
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

	last := *summaries[len(segments)-1]
	for i, s := range segments {
		if !s.Lost {
			continue
		}

		m := &Summary{ID: s.ID, From: head.Segments[i].From, Version: last.Version,
			End: LogPosition{Index: head.Segments[i].Index, Term: last.End.Term}}
		if i == len(segments)-1 {
			m.Chunks = last.Chunks
			m.ChunkSum = last.ChunkSum
		}
		summaries[i], out[i] = m, &Placeholder{Chunks: []snapshot.Chunk{{Kind: snapshot.KindSegment}}}
	}

	byID := func(a, b PartitionRange) int { return cmp.Compare(a.Partition, b.Partition) }
	for _, p := range slices.SortedFunc(slices.Values(partitions), byID) {
		if err := fillPartition(p, summaries, out); err != nil {
			return nil, inSnapshot(err)
		}
	}

	for i, p := range out {
		p.Chunks[0].Payload = summaries[i].append(nil)
	}
	return out, nil
}

// fillPartition gives each range that a partition lacks to a placeholder between the segments around that range.
func fillPartition(p PartitionRange, summaries []*Summary, out map[int]*Placeholder) error {
	next := p.Low
	timeMs := int64(0)
	lost := -1
	for i := 0; i <= len(summaries); i++ {
		// the end of the partition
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

// add adds void batches. timeMs is that of the batch before them, because append times never decrease.
func (p *Placeholder) add(m *Summary, r PartitionRange, timeMs int64) error {
	p.Ranges = append(p.Ranges, r)
	for base := r.Low; base < r.Next; base += voidCountMax {
		void := batch.VoidMeta(uint32(min(r.Next-base, topic.Offset(voidCountMax))))
		void.Partition = r.Partition
		void.BaseOffset = base
		void.TimeMs = timeMs
		value := batch.Append(nil, &void, nil)
		if err := m.add(r.Partition, base, value); err != nil {
			return err
		}
		p.Chunks = append(p.Chunks, snapshot.ValueChunk(r.Partition, base, value))
	}

	return nil
}
