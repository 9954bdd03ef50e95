package state

import (
	"bytes"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// transactionRange has the offsets of a partition between which all batches of a producer belong to one open
// transaction, or to aborted ones. Batches of other producers may lie between them.
type transactionRange struct {
	Partition  topic.PartitionID
	Producer   int64
	First, End topic.Offset // End is 0 while the transaction is open
	Principal  string
}

// abortedKey finds the first range of a producer that ends at or after an offset.
func abortedKey(id topic.PartitionID, producer int64, end topic.Offset) string {
	return pairKey(uint64(id), uint64(producer)) + pairKey(0, uint64(end))
}

// addAborted joins a range to the one before it if it can, so that a producer that only aborts needs no more memory.
func (m *Machine) addAborted(a *transactionRange) {
	key := abortedKey(a.Partition, a.Producer, a.First)
	if before, ok := m.next.abortedRanges.get(key); ok {
		a.First = before.First
		m.next.abortedRanges.delete(key)
	} else {
		m.usage.transactionBytes.add(a.Principal, transactionPartBytes)
	}
	m.next.abortedRanges.set(abortedKey(a.Partition, a.Producer, a.End), a)
}

// forgetAborted drops the aborted ranges of a partition that end up to an offset.
func (m *Machine) forgetAborted(part *partition, end topic.Offset) {
	ranges := m.next.abortedRanges // as they were, to walk through
	m.next.abortedRanges.freeze()
	for key, a := range ranges.entries(abortedKey(part.id, 0, 0)) {
		if a.Partition != part.id {
			break
		}
		if a.End <= end {
			m.next.abortedRanges.delete(key)
			m.usage.transactionBytes.add(a.Principal, -transactionPartBytes)
			c := &part.cleaning
			if c.ForgottenMerges != MergesUndone || part.local() >= c.ForgottenBelow {
				c.ForgottenMerges = m.next.layout.Generation
			}
			c.ForgottenBelow = max(c.ForgottenBelow, a.End)
			m.markDirty(part)
		}
	}
}

func (v *View) hasAborted(id topic.PartitionID) bool {
	if v.abortedRanges.len == 0 {
		return false
	}
	a, ok := v.abortedRanges.first(abortedKey(id, 0, 0))
	return ok && a.Partition == id
}

// AbortedSpans returns for each partition the offsets between which its aborted records lie.
func (v *View) AbortedSpans() map[topic.PartitionID]OffsetRange {
	spans := map[topic.PartitionID]OffsetRange{}
	for a := range v.abortedRanges.all() {
		s, ok := spans[a.Partition]
		if !ok {
			s.From = a.First
		}
		spans[a.Partition] = OffsetRange{min(s.From, a.First), max(s.End, a.End)}
	}
	return spans
}

// HasManyAborted reports whether aborted transactions take half of what one identity may have. Any goroutine may call
// it.
func (m *Machine) HasManyAborted() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.next.abortedRanges.len*transactionPartBytes > half(m.limits.TransactionBytes)/2
}

// addOpen notes the first record of an open transaction in a partition.
func (v *View) addOpen(t *Transaction, at Position) {
	v.openRanges.set(pairKey(uint64(at.Partition), uint64(at.Offset)),
		&transactionRange{Partition: at.Partition, Producer: t.Producer, First: at.Offset})
}

// Stable returns the last stable offset of a partition: all records below it are committed or aborted. Without an open
// transaction it is NextOffset. It rises only when the partition is appended to or trimmed.
func (v *View) Stable(id topic.PartitionID) topic.Offset {
	if v.openRanges.len > 0 {
		if open, ok := v.openRanges.first(pairKey(uint64(id), 0)); ok && open.Partition == id {
			p, _ := v.Partition(id)
			return min(max(open.First, p.Low), p.Next)
		}
	}
	return v.NextOffset(id)
}

// Aborted reports whether a batch between Partition.Low and Stable belongs to an aborted transaction.
func (v *View) Aborted(b *batch.Meta) bool {
	id := kafkaProducerID(b.Producer)
	if b.Producer != KafkaProducer(id, true) {
		return false
	}
	a, ok := v.abortedRanges.first(abortedKey(b.Partition, id, b.BaseOffset+1))
	return ok && a.Partition == b.Partition && a.Producer == id && a.First <= b.BaseOffset && a.Principal == b.Publisher
}

// Committed is what readers see of the consecutive stored batches in buf[start:], which end at next: nothing from
// Stable on, and a void batch in the place of each aborted one. It overwrites them, and returns buf and where they end.
//
// Take the view before the batches are read. A later one may have forgotten a transaction that retention has deleted.
// Errors are those of batch.Parse.
func (v *View) Committed(id topic.PartitionID, buf []byte, start int, next topic.Offset) ([]byte, topic.Offset, error) {
	stable := v.Stable(id)
	aborted := v.hasAborted(id)
	if next <= stable && !aborted {
		return buf, next, nil
	}

	var b batch.Batch
	out, inPlace := buf[:start], true
	for rest := buf[start:]; len(rest) > 0; {
		var err error
		rest, err = batch.Parse(rest, &b)
		switch {
		case err != nil:
			return nil, 0, err
		case b.End() > stable:
			return out, min(b.BaseOffset, stable), nil
		case aborted && v.Aborted(&b.Meta):
			if inPlace {
				rest = bytes.Clone(rest)
				inPlace = false
			}
			void := batch.VoidMeta(b.Count)
			void.Partition = id
			void.BaseOffset = b.BaseOffset
			void.TimeMs = b.TimeMs
			out = batch.AppendVersion(out, b.Version(), &void, nil)
		case inPlace:
			out = out[:len(out)+len(b.Raw)]
		default:
			out = append(out, b.Raw...)
		}
	}

	return out, min(next, stable), nil
}
