package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// publishing is a Publish while it is applied.
type publishing struct {
	*Publish
	producer *producer // nil while the machine does not know the producer
}

func (pm *producerMachine) beginPublish(c *Publish) publishing {
	return publishing{c, pm.native.byKey[producerKey{c.Principal, c.Producer}]}
}

// publish applies a Publish.
func (pm *producerMachine) publish(body []byte, e *Effects) (Result, error) {
	defer func() { clear(pm.decoded.Batches) }() // The batches point into the entry, which must not be kept.
	if err := pm.decoded.decode(body); err != nil {
		return Result{}, err
	}

	pub := pm.beginPublish(&pm.decoded)
	if pub.Atomic || len(pub.Batches) == 1 {
		return pm.publishAll(&pub, e), nil
	}
	return Result{Batches: pm.publishEach(&pub, e)}, nil
}

// newResults returns n empty results. Small commands share an allocation.
func (pm *producerMachine) newResults(n int) []BatchResult {
	if len(pm.results) < n {
		pm.results = make([]BatchResult, max(n, 256))
	}
	results := pm.results[:n:n]
	pm.results = pm.results[n:]
	return results
}

// publishEach appends the batches that pass their checks.
func (pm *producerMachine) publishEach(pub *publishing, e *Effects) []BatchResult {
	results := pm.newResults(len(pub.Batches))
	for i := range pub.Batches {
		if i%prefetchBatches == 0 {
			pub.producer.prefetch(pub.Batches[i:min(i+prefetchBatches, len(pub.Batches))])
		}

		b := &pub.Batches[i]
		part, refusal := pm.checkBatch(pub, b)
		if refusal == nil {
			results[i].Offset = pm.append(part, pub, b, e)
			results[i].TimeMs = pm.m.next.timeMs
			continue
		}

		results[i] = *refusal
		if refusal.Status == StatusDuplicate {
			pm.native.touch(pub.producer, pm.m.next.timeMs)
		}
	}

	return results
}

// publishAll appends all batches of a publish, or none. So it checks every batch before it appends the first.
func (pm *producerMachine) publishAll(pub *publishing, e *Effects) Result {
	m := pm.m
	results := pm.newResults(len(pub.Batches))
	duplicates := 0
	for i := range pub.Batches {
		r := &results[i]
		part, refusal := pm.checkBatch(pub, &pub.Batches[i])
		if refusal != nil {
			*r = *refusal
		}

		// A wrong expected offset is reported only after the loop, so that other refusals take precedence. Two batches for
		// one partition are refused, because the second was checked without the effect of the first.
		switch {
		case !r.Status.Done() && r.Status != StatusConflict:
			return r.result(part, i)
		case slices.ContainsFunc(pub.Batches[:i], func(b PublishBatch) bool { return b.Partition == part.id }):
			return Result{Status: StatusInvalid,
				Text: fmt.Sprintf("two batches are for partition %d of topic %s; merge them", part.index, part.name)}
		case r.Status == StatusDuplicate:
			duplicates++
		}
	}

	conflict := slices.IndexFunc(results, func(r BatchResult) bool { return r.Status == StatusConflict })
	switch {
	case duplicates == len(results):
		// The whole command is a repeat, and the results have the offsets of the first attempt.
		pm.native.touch(pub.producer, m.next.timeMs)
	case duplicates > 0:
		// A true repeat would be a duplicate in every batch. Appending only the rest would not be atomic.
		return Result{Status: StatusSequence,
			Text: fmt.Sprintf("%d of %d batches are already in the log, from another request", duplicates, len(results))}
	case conflict >= 0:
		return results[conflict].result(nil, conflict)
	default:
		for i := range pub.Batches {
			b := &pub.Batches[i]
			results[i].Offset = pm.append(m.parts[b.Partition], pub, b, e)
			results[i].TimeMs = m.next.timeMs
		}
	}

	all := results[0].result(m.parts[pub.Batches[0].Partition], 0)
	all.Batches = results
	return all
}

// result turns the outcome of the batch at index i into the result of the whole command. part may be nil.
func (r *BatchResult) result(part *partition, i int) Result {
	all := Result{Status: r.Status, Offset: r.Offset, TimeMs: r.TimeMs, Text: r.Text, FailedBatch: uint32(i)}
	if part != nil {
		all.Incarnation = part.incarnation
	}
	return all
}

// checkBatch checks partition, sequence and expected offset. If the batch must not be appended, refusal is its outcome.
// That includes a duplicate, which counts as a success for its publisher.
func (pm *producerMachine) checkBatch(pub *publishing, b *PublishBatch) (part *partition, refusal *BatchResult) {
	w := pub.producer.window(b.Partition)
	part, refusal = pm.targetOf(b, w)
	if refusal == nil {
		refusal = pm.checkSequence(pub, w, b)
	}

	if refusal == nil && b.Expects && b.Expect != part.next {
		refusal = &BatchResult{Status: StatusConflict, Offset: part.next,
			Text: fmt.Sprintf("partition %d of topic %s continues at offset %d, not at %d", part.index, part.name,
				part.next, b.Expect)}
	}
	return part, refusal
}

// checkSequence is window.check for a native producer. A checkpoint tells the two kinds of producers apart by their
// ids, so a native one must not pose as one of Kafka's.
func (pm *producerMachine) checkSequence(pub *publishing, w *window, b *PublishBatch) (refusal *BatchResult) {
	if pub.producer == nil && pm.setOf(pub.Producer).kafka {
		return &BatchResult{Status: StatusInvalid, Text: "this producer id is reserved for Kafka clients; use a random one"}
	}
	return w.check(b)
}

// targetOf finds the partition of a batch, or refuses the batch. w is the producer's window on that partition, or nil.
// A window saves the map lookup.
func (pm *producerMachine) targetOf(b *PublishBatch, w *window) (part *partition, refusal *BatchResult) {
	if w != nil {
		part = w.part
	} else {
		part = pm.m.parts[b.Partition]
	}

	switch {
	case part == nil || w == nil && isImporting(part.name):
		return nil, &BatchResult{Status: StatusNotFound, Text: "the partition does not exist; its topic was deleted"}
	case b.Incarnation != 0 && b.Incarnation != part.incarnation:
		return part, &BatchResult{Status: StatusRecreated, Text: "the topic was deleted and recreated"}
	}
	return part, nil
}

// append notes a checked batch in its producer's window, stores it, and returns its first offset.
func (pm *producerMachine) append(part *partition, pub *publishing, b *PublishBatch, e *Effects) topic.Offset {
	if pub.producer == nil {
		pub.producer = pm.native.add(producerKey{pub.Principal, pub.Producer})
	}
	pm.native.recordBatch(pub.producer, part, b, pm.m.next.timeMs)
	return pm.m.storeBatch(part, pub.Publish, b, e)
}
