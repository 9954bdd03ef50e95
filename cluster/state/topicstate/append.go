package topicstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Append is one stored batch for storage, which takes ownership of Raw.
type Append struct {
	Partition topic.PartitionID
	Base      topic.Offset
	Count     uint32
	Removed   uint32 // how many of the Count offsets have no record
	TimeMs    int64
	Raw       []byte // as batch.Append writes it
}

// Appender is the part of a Machine that appends batches. It can neither create nor delete anything.
type Appender struct {
	*TopicView
	Live

	dirty []*LivePartition // the partitions that this entry has changed; see markDirty
	slab  []byte           // memory for the next stored batches
}

// markDirty makes Flush copy a changed partition into the view. A new next offset does not need this, because the view
// keeps those separately.
func (a *Appender) markDirty(part *LivePartition) {
	if !part.dirty {
		part.dirty = true
		a.dirty = append(a.dirty, part)
	}
}

// Store assigns offset and time to a batch and returns it for storage.
func (a *Appender) Store(part *LivePartition, meta *batch.Meta, records []byte) Append {
	meta.TimeMs = a.TimeMs()

	// In a topic with the setting append_time, the batch is stored as if its records had no event times.
	if meta.Flags&batch.HasEventTime != 0 && a.TopicByIncarnation(part.incarnation).Spec.AppendTime {
		meta.Flags &^= batch.HasEventTime | batch.LacksEventTime
	}

	return a.StoreWithTime(part, meta, records)
}

// StoreWithTime is Store for a batch that has its append time already.
func (a *Appender) StoreWithTime(part *LivePartition, meta *batch.Meta, records []byte) Append {
	meta.Partition = part.id
	meta.BaseOffset = part.next

	stored := Append{
		Partition: part.id,
		Base:      meta.BaseOffset,
		Count:     meta.Count,
		Removed:   meta.Count - meta.Len(),
		TimeMs:    meta.TimeMs,
		Raw:       a.encodeBatch(meta, records),
	}

	a.largestBatch = max(a.largestBatch, batch.UnpackedLen(records))
	part.next += topic.Offset(meta.Count)
	setByID(&a.nextOffsets, part.id, part.next)
	return stored
}

// StoreMarker appends the end of a transaction. It takes one offset, as in Kafka.
func (a *Appender) StoreMarker(part *LivePartition) Append {
	marker := a.Store(part, new(batch.VoidMeta(1)), nil)
	part.cleaning.RemovedBelow = part.next
	a.markDirty(part)
	return marker
}

// Small stored batches share their allocations. Storage frees batches in the order of the log, so none keeps a slab
// alive for long.
const (
	slabBytes       = 128 << 10
	smallBatchBytes = 2 << 10
)

// encodeBatch builds the stored batch. A small batch stays in the slab. A large one starts there, too: append then
// moves it to an allocation of the right size, which unlike one from make is not zeroed first.
func (a *Appender) encodeBatch(meta *batch.Meta, records []byte) []byte {
	if len(a.slab) < smallBatchBytes {
		a.slab = make([]byte, slabBytes)
	}
	raw := batch.AppendVersion(a.slab[:0:smallBatchBytes], format.Batch.At(a.ClusterVersion()), meta, records)
	if len(raw) <= smallBatchBytes {
		a.slab = a.slab[len(raw):]
	}
	return slices.Clip(raw)
}
