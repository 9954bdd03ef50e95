package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// partition is the mutable form of a partition; View has copies.
type partition struct {
	id          topic.PartitionID
	incarnation topic.Incarnation
	low, next   topic.Offset
	name        topic.Name
	index       uint32
	cleaning    Cleaning
	tier        *Tier
	dirty       bool
	producers   []*producer // the producers that have a window on this partition, in no order
}

func (p *partition) snapshot() *Partition {
	return &Partition{ID: p.id, Topic: p.name, Incarnation: p.incarnation, Index: p.index, Low: p.low,
		Tier: p.tier, Cleaning: p.cleaning}
}

// markDirty makes flush copy a changed partition into the view. A new next offset does not need this, because the view
// keeps those separately.
func (m *Machine) markDirty(part *partition) {
	if !part.dirty {
		part.dirty = true
		m.dirty = append(m.dirty, part)
	}
}

// storeBatch gives a checked batch its offsets, builds the stored form, and returns the first offset.
func (m *Machine) storeBatch(part *partition, c *Publish, b *PublishBatch, e *Effects) topic.Offset {
	meta := batch.Meta{
		Flags:         b.Info.Flags,
		Count:         b.Info.Count,
		MinTTLMs:      b.Info.MinTTLMs,
		MaxEventMs:    b.Info.MaxEventMs,
		Publisher:     c.Principal,
		SPKI:          c.SPKI,
		PolicyVersion: c.PolicyVersion,
		Producer:      c.Producer,
		Epoch:         b.Epoch,
		BaseSequence:  b.Sequence,
	}

	m.store(part, &meta, b.Records, e)
	return meta.BaseOffset
}

// store assigns offset and time to a batch and adds it to the effects.
func (m *Machine) store(part *partition, meta *batch.Meta, records []byte, e *Effects) {
	meta.TimeMs = m.next.timeMs

	// In a topic with the setting append_time, the batch is stored as if its records had no event times.
	if meta.Flags&batch.HasEventTime != 0 && m.next.TopicByIncarnation(part.incarnation).Spec.AppendTime {
		meta.Flags &^= batch.HasEventTime | batch.LacksEventTime
	}

	m.storeWithTime(part, meta, records, e)
}

// storeWithTime is store for a batch that has its append time already.
func (m *Machine) storeWithTime(part *partition, meta *batch.Meta, records []byte, e *Effects) {
	meta.Partition = part.id
	meta.BaseOffset = part.next

	e.Appends = append(e.Appends, Append{
		Partition: part.id,
		Base:      meta.BaseOffset,
		Count:     meta.Count,
		Removed:   meta.Count - meta.Len(),
		TimeMs:    meta.TimeMs,
		Raw:       m.encodeBatch(meta, records),
	})

	m.next.largestBatch = max(m.next.largestBatch, batch.UnpackedLen(records))
	part.next += topic.Offset(meta.Count)
	setByID(&m.next.nextOffsets, part.id, part.next)
}

// Small stored batches share their allocations. Storage frees batches in the order of the log, so none keeps a slab
// alive for long.
const (
	slabBytes       = 128 << 10
	smallBatchBytes = 2 << 10
)

// encodeBatch builds the stored batch. A small batch stays in the slab. A large one starts there, too: append then
// moves it to an allocation of the right size, which unlike one from make is not zeroed first.
func (m *Machine) encodeBatch(meta *batch.Meta, records []byte) []byte {
	if len(m.slab) < smallBatchBytes {
		m.slab = make([]byte, slabBytes)
	}
	raw := batch.AppendVersion(m.slab[:0:smallBatchBytes], format.Batch.At(m.next.clusterVersion), meta, records)
	if len(raw) <= smallBatchBytes {
		m.slab = m.slab[len(raw):]
	}
	return slices.Clip(raw)
}

// LargestBatch returns the uncompressed size of the records of the largest batch that was ever stored.
func (v *View) LargestBatch() int { return v.largestBatch }
