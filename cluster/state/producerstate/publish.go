package producerstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// publishing is a Publish while it is applied.
type publishing struct {
	*Publish
	producer *producer // nil while the machine does not know the producer
}

func (m *Machine) beginPublish(c *Publish) publishing {
	return publishing{c, m.native.byKey[producerKey{c.Principal, c.Producer}]}
}

// Publish applies the command.
func (m *Machine) Publish(c *Publish, e *apply.Effects) apply.Result {
	pub := m.beginPublish(c)
	if pub.Atomic || len(pub.Batches) == 1 {
		return m.publishAll(&pub, e)
	}
	return apply.Result{Batches: m.publishEach(&pub, e)}
}

// CheckDiverted checks the sequence of a command's only batch in another partition than the one that it names. If the
// batch must not be appended, refusal is its outcome.
func (m *Machine) CheckDiverted(c *Publish, to topic.PartitionID) (refusal *apply.BatchResult) {
	pub := m.beginPublish(c)
	refusal = m.checkSequence(&pub, pub.producer.window(to), &c.Batches[0])
	if refusal != nil && refusal.Status == apply.StatusDuplicate {
		m.native.touch(pub.producer, m.parts.TimeMs())
	}
	return refusal
}

// AppendDiverted appends that batch after CheckDiverted, and returns its offset.
func (m *Machine) AppendDiverted(c *Publish, to *topicstate.LivePartition, e *apply.Effects) topic.Offset {
	pub := m.beginPublish(c)
	return m.append(to, &pub, &c.Batches[0], e)
}

// newResults returns n empty results. Small commands share an allocation.
func (m *Machine) newResults(n int) []apply.BatchResult {
	if len(m.results) < n {
		m.results = make([]apply.BatchResult, max(n, 256))
	}
	results := m.results[:n:n]
	m.results = m.results[n:]
	return results
}

// publishEach appends the batches that pass their checks.
func (m *Machine) publishEach(pub *publishing, e *apply.Effects) []apply.BatchResult {
	results := m.newResults(len(pub.Batches))
	for i := range pub.Batches {
		if i%PrefetchBatches == 0 {
			pub.producer.prefetch(pub.Batches[i:min(i+PrefetchBatches, len(pub.Batches))])
		}

		b := &pub.Batches[i]
		part, refusal := m.checkBatch(pub, b)
		if refusal == nil {
			results[i].Offset = m.append(part, pub, b, e)
			results[i].TimeMs = m.parts.TimeMs()
			continue
		}

		results[i] = *refusal
		if refusal.Status == apply.StatusDuplicate {
			m.native.touch(pub.producer, m.parts.TimeMs())
		}
	}

	return results
}

// publishAll appends all batches of a publish, or none. So it checks every batch before it appends the first.
func (m *Machine) publishAll(pub *publishing, e *apply.Effects) apply.Result {
	results := m.newResults(len(pub.Batches))
	duplicates := 0
	for i := range pub.Batches {
		r := &results[i]
		part, refusal := m.checkBatch(pub, &pub.Batches[i])
		if refusal != nil {
			*r = *refusal
		}

		// A wrong expected offset is reported only after the loop, so that other refusals take precedence. Two batches for
		// one partition are refused, because the second was checked without the effect of the first.
		switch {
		case !r.Status.Done() && r.Status != apply.StatusConflict:
			return ResultOfBatch(r, part, i)
		case slices.ContainsFunc(pub.Batches[:i], func(b PublishBatch) bool { return b.Partition == part.ID() }):
			return apply.Result{Status: apply.StatusInvalid,
				Text: fmt.Sprintf("two batches are for partition %d of topic %s; merge them", part.Index(), part.Topic())}
		case r.Status == apply.StatusDuplicate:
			duplicates++
		}
	}

	conflict := slices.IndexFunc(results, func(r apply.BatchResult) bool { return r.Status == apply.StatusConflict })
	switch {
	case duplicates == len(results):
		// The whole command is a repeat, and the results have the offsets of the first attempt.
		m.native.touch(pub.producer, m.parts.TimeMs())
	case duplicates > 0:
		// A true repeat would be a duplicate in every batch. Appending only the rest would not be atomic.
		return apply.Result{Status: apply.StatusSequence,
			Text: fmt.Sprintf("%d of %d batches are already in the log, from another request", duplicates, len(results))}
	case conflict >= 0:
		return ResultOfBatch(&results[conflict], nil, conflict)
	default:
		for i := range pub.Batches {
			b := &pub.Batches[i]
			results[i].Offset = m.append(m.parts.Find(b.Partition), pub, b, e)
			results[i].TimeMs = m.parts.TimeMs()
		}
	}

	all := ResultOfBatch(&results[0], m.parts.Find(pub.Batches[0].Partition), 0)
	all.Batches = results
	return all
}

// checkBatch checks partition, sequence and expected offset. If the batch must not be appended, refusal is its outcome.
// That includes a duplicate, which counts as a success for its publisher.
func (m *Machine) checkBatch(pub *publishing, b *PublishBatch) (part *topicstate.LivePartition,
	refusal *apply.BatchResult) {
	w := pub.producer.window(b.Partition)
	part, refusal = m.findTarget(b, w)
	if refusal == nil {
		refusal = m.checkSequence(pub, w, b)
	}

	if refusal == nil && b.Expects && b.Expect != part.Next() {
		refusal = &apply.BatchResult{Status: apply.StatusConflict, Offset: part.Next(),
			Text: fmt.Sprintf("partition %d of topic %s continues at offset %d, not at %d", part.Index(), part.Topic(),
				part.Next(), b.Expect)}
	}
	return part, refusal
}

// checkSequence is window.check for a native producer. A checkpoint tells the two kinds of producers apart by their
// ids, so a native one must not pose as one of Kafka's.
func (m *Machine) checkSequence(pub *publishing, w *window, b *PublishBatch) (refusal *apply.BatchResult) {
	if pub.producer == nil && m.setOf(pub.Producer).kafka {
		return &apply.BatchResult{Status: apply.StatusInvalid,
			Text: "this producer id is reserved for Kafka clients; use a random one"}
	}
	return w.check(b)
}

// TargetOf finds the partition of a batch, or refuses the batch.
func (m *Machine) TargetOf(b *PublishBatch) (part *topicstate.LivePartition, refusal *apply.BatchResult) {
	return m.findTarget(b, nil)
}

// findTarget is TargetOf with the producer's window on that partition, or nil. A window saves the map lookup.
func (m *Machine) findTarget(b *PublishBatch, w *window) (part *topicstate.LivePartition, refusal *apply.BatchResult) {
	if w != nil {
		part = w.part
	} else {
		part = m.parts.Find(b.Partition)
	}

	switch {
	case part == nil || w == nil && topicstate.IsImporting(part.Topic()):
		return nil, &apply.BatchResult{Status: apply.StatusNotFound,
			Text: "the partition does not exist; its topic was deleted"}
	case b.Incarnation != 0 && b.Incarnation != part.Incarnation():
		return part, &apply.BatchResult{Status: apply.StatusRecreated, Text: "the topic was deleted and recreated"}
	}
	return part, nil
}

// append notes a checked batch in its producer's window, stores it, and returns its first offset.
func (m *Machine) append(part *topicstate.LivePartition, pub *publishing, b *PublishBatch,
	e *apply.Effects) topic.Offset {
	if pub.producer == nil {
		pub.producer = m.native.add(producerKey{pub.Principal, pub.Producer})
	}
	m.native.recordBatch(pub.producer, part, b, m.parts.TimeMs())
	return m.StoreBatch(part, pub.Publish, b, e)
}

// PlainPublish applies a PlainPublish.
func (m *Machine) PlainPublish(c PlainPublish, e *apply.Effects) apply.Result {
	if c.Key == [16]byte{} {
		return m.storeAll(&c, e)
	}
	return m.Deduplicate(&c, true, func() apply.Result { return m.storeAll(&c, e) })
}

// storeAll stores all batches or none: it checks every batch before it stores the first.
func (m *Machine) storeAll(c *PlainPublish, e *apply.Effects) apply.Result {
	p := &c.Publish
	for i := range p.Batches {
		if part, refusal := m.TargetOf(&p.Batches[i]); refusal != nil {
			return ResultOfBatch(refusal, part, i)
		}
	}

	results := m.newResults(len(p.Batches))
	for i := range p.Batches {
		b := &p.Batches[i]
		results[i].Offset = m.StoreBatch(m.parts.Find(b.Partition), p, b, e)
		results[i].TimeMs = m.parts.TimeMs()
	}
	return apply.Result{TimeMs: m.parts.TimeMs(), Memo: c.Memo, Batches: results}
}

// StoreBatch gives a checked batch its offsets, builds the stored form, and returns the first offset.
func (m *Machine) StoreBatch(part *topicstate.LivePartition, c *Publish, b *PublishBatch,
	e *apply.Effects) topic.Offset {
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

	e.Appends = append(e.Appends, m.parts.Store(part, &meta, b.Records))
	return meta.BaseOffset
}

// ResultOfBatch turns the outcome of the batch at index i into the result of the whole command.
// part may be nil.
func ResultOfBatch(r *apply.BatchResult, part *topicstate.LivePartition, i int) apply.Result {
	all := apply.Result{Status: r.Status, Offset: r.Offset, TimeMs: r.TimeMs, Text: r.Text, FailedBatch: uint32(i)}
	if part != nil {
		all.Incarnation = part.Incarnation()
	}
	return all
}
