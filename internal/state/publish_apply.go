package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// publishing is a Publish while it is applied.
type publishing struct {
	*Publish
	producer *producer // nil until it has a batch in the log
}

func (m *Machine) beginPublish(c *Publish) publishing {
	return publishing{c, m.producers.byKey[producerKey{c.Principal, c.Producer}]}
}

// publish applies a Publish.
func (m *Machine) publish(body []byte, e *Effects) (Result, error) {
	defer func() { clear(m.decoded.Batches) }() // they point into the entry
	if err := m.decoded.decode(body); err != nil {
		return Result{}, err
	}
	c := m.beginPublish(&m.decoded)
	if c.Atomic || len(c.Batches) == 1 {
		return m.publishAll(&c, e), nil
	}
	return Result{Batches: m.publishEach(&c, e)}, nil
}

// newResults returns n empty results. Small commands share an allocation.
func (m *Machine) newResults(n int) []BatchResult {
	if len(m.results) < n {
		m.results = make([]BatchResult, max(n, 256))
	}
	results := m.results[:n:n]
	m.results = m.results[n:]
	return results
}

// publishEach appends the batches that pass their checks.
func (m *Machine) publishEach(c *publishing, e *Effects) []BatchResult {
	results := m.newResults(len(c.Batches))
	for i := range c.Batches {
		if i%prefetchBatches == 0 {
			c.producer.prefetch(c.Batches[i:min(i+prefetchBatches, len(c.Batches))])
		}

		b := &c.Batches[i]
		part, refusal := m.checkBatch(c, b)
		if refusal == nil {
			results[i].Offset = m.append(part, c, b, e)
			results[i].TimeMs = m.next.timeMs
			continue
		}

		results[i] = *refusal
		if refusal.Status == StatusDuplicate {
			m.producers.touch(c.producer, m.next.timeMs)
		}
	}

	return results
}

// publishAll checks every batch before it appends the first one.
func (m *Machine) publishAll(c *publishing, e *Effects) Result {
	results := m.newResults(len(c.Batches))
	known := 0
	for i := range c.Batches {
		r := &results[i]
		part, refusal := m.checkBatch(c, &c.Batches[i])
		if refusal != nil {
			*r = *refusal
		}

		switch {
		case !r.Status.Done() && r.Status != StatusConflict:
			return r.result(part, i)
		case slices.ContainsFunc(c.Batches[:i], func(b PublishBatch) bool { return b.Partition == part.id }):
			return Result{Status: StatusInvalid,
				Text: fmt.Sprintf("two batches are for partition %d of topic %s; merge them", part.index, part.name)}
		case r.Status == StatusDuplicate:
			known++
		}
	}

	conflict := slices.IndexFunc(results, func(r BatchResult) bool { return r.Status == StatusConflict })
	switch {
	case known == len(results):
		m.producers.touch(c.producer, m.next.timeMs)
	case known > 0:
		return Result{Status: StatusSequence,
			Text: fmt.Sprintf("%d of %d batches are already in the log, from another request", known, len(results))}
	case conflict >= 0:
		return results[conflict].result(nil, conflict)
	default:
		for i := range c.Batches {
			b := &c.Batches[i]
			results[i].Offset = m.append(m.parts[b.Partition], c, b, e)
			results[i].TimeMs = m.next.timeMs
		}
	}

	all := results[0].result(m.parts[c.Batches[0].Partition], 0)
	all.Batches = results
	return all
}

// result makes the outcome of batch number i that of the command. part may be nil.
func (r *BatchResult) result(part *partition, i int) Result {
	all := Result{Status: r.Status, Offset: r.Offset, TimeMs: r.TimeMs, Text: r.Text, FailedBatch: uint32(i)}
	if part != nil {
		all.Incarnation = part.incarnation
	}
	return all
}

// checkBatch checks partition, sequence and expected offset. If the batch must not be appended, refusal is its outcome.
// That includes a duplicate, which counts as a success for its publisher.
func (m *Machine) checkBatch(c *publishing, b *PublishBatch) (part *partition, refusal *BatchResult) {
	w := c.producer.window(b.Partition)
	if part, refusal = m.targetOf(b, w); refusal == nil {
		refusal = w.check(b)
	}
	if refusal == nil && b.Expects && b.Expect != part.next {
		refusal = &BatchResult{Status: StatusConflict, Offset: part.next,
			Text: fmt.Sprintf("partition %d of topic %s continues at offset %d, not at %d", part.index, part.name,
				part.next, b.Expect)}
	}
	return part, refusal
}

// targetOf finds the partition of a batch, or refuses the batch. w is a window on it, which saves the search, or nil.
func (m *Machine) targetOf(b *PublishBatch, w *window) (part *partition, refusal *BatchResult) {
	if w != nil {
		part = w.part
	} else {
		part = m.parts[b.Partition]
	}

	switch {
	case part == nil:
		return nil, &BatchResult{Status: StatusNotFound, Text: "the partition does not exist; its topic was deleted"}
	case b.Incarnation != 0 && b.Incarnation != part.incarnation:
		return part, &BatchResult{Status: StatusRecreated, Text: "the topic was deleted and recreated"}
	}
	return part, nil
}

// append notes a checked batch in its producer's window, stores it, and returns its first offset.
func (m *Machine) append(part *partition, c *publishing, b *PublishBatch, e *Effects) topic.Offset {
	if c.producer == nil {
		c.producer = m.producers.add(producerKey{c.Principal, c.Producer})
	}
	m.producers.use(c.producer, part, b, m.next.timeMs)
	return m.storeBatch(part, c.Publish, b, e)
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
	meta.Partition = part.id
	meta.BaseOffset = part.next
	meta.TimeMs = m.next.timeMs
	if meta.Flags&batch.HasEventTime != 0 && m.next.TopicByIncarnation(part.incarnation).Spec.AppendTime {
		meta.Flags &^= batch.HasEventTime | batch.LacksEventTime
	}

	e.Appends = append(e.Appends, Append{
		Partition: part.id,
		Base:      meta.BaseOffset,
		Count:     meta.Count,
		Removed:   meta.Count - meta.Len(),
		TimeMs:    meta.TimeMs,
		Raw:       m.encode(meta, records),
	})

	m.next.largestBatch = max(m.next.largestBatch, batch.UnpackedLen(records))
	part.next += topic.Offset(meta.Count)
	m.next.nextOffsets.set(part.id, part.next)
}

// Small stored batches share their allocations. Storage frees batches in the order of the log, so none keeps a slab
// alive for long.
const (
	slabBytes       = 128 << 10
	smallBatchBytes = 2 << 10
)

// encode builds the stored batch. A large one starts in the slab, too, so that it grows into an allocation of the right
// size that was not zeroed first.
func (m *Machine) encode(meta *batch.Meta, records []byte) []byte {
	if len(m.slab) < smallBatchBytes {
		m.slab = make([]byte, slabBytes)
	}
	raw := batch.AppendVersion(m.slab[:0:smallBatchBytes], format.Batch.At(m.next.clusterVersion), meta, records)
	if len(raw) <= smallBatchBytes {
		m.slab = m.slab[len(raw):]
	}
	return slices.Clip(raw)
}
