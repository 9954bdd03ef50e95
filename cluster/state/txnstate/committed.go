package txnstate

import (
	"bytes"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// transactionRange is a range of offsets in a partition. Within it, all batches of one producer belong to its open
// transaction, or all belong to aborted ones. The range may also contain batches of other producers.
type transactionRange struct {
	Partition  topic.PartitionID
	Producer   int64
	First, End topic.Offset // End is 0 while the transaction is open
	Principal  string
	OpenedMs   int64 // log time at which an open transaction began; not stored
}

// abortedKey sorts aborted ranges by partition, producer and end. A search from it finds the producer's first range
// that ends at or after the offset.
func abortedKey(id topic.PartitionID, producer int64, end topic.Offset) string {
	return field.PairKey(uint64(id), uint64(producer)) + field.PairKey(0, uint64(end))
}

// addAborted stores an aborted range. If the producer's previous range ends where this one begins, the two are joined,
// so that a producer that only aborts needs no more memory.
func (m *Machine) addAborted(a *transactionRange) {
	key := abortedKey(a.Partition, a.Producer, a.First)
	if before, ok := btree.Get(&m.abortedRanges, key); ok {
		a.First = before.First
		btree.Delete(&m.abortedRanges, key)
	} else {
		m.bytes.Add(a.Principal, transactionPartBytes)
	}
	btree.Set(&m.abortedRanges, abortedKey(a.Partition, a.Producer, a.End), a)
}

// ForgetAborted drops the aborted ranges of a partition that end at or before an offset. It returns the highest end
// among them, or 0.
func (m *Machine) ForgetAborted(id topic.PartitionID, end topic.Offset) (forgotten topic.Offset) {
	// Iterate over a frozen copy, because the loop deletes from the tree.
	ranges := m.abortedRanges
	btree.Freeze(&m.abortedRanges)

	for key, a := range btree.Entries(&ranges, abortedKey(id, 0, 0)) {
		if a.Partition != id {
			break
		}
		if a.End <= end {
			btree.Delete(&m.abortedRanges, key)
			m.bytes.Add(a.Principal, -transactionPartBytes)
			forgotten = max(forgotten, a.End)
		}
	}

	return forgotten
}

// HasAborted reports whether a partition has an aborted range.
func (v *TransactionView) HasAborted(id topic.PartitionID) bool {
	if btree.Len(&v.abortedRanges) == 0 {
		return false
	}
	a, ok := btree.First(&v.abortedRanges, abortedKey(id, 0, 0))
	return ok && a.Partition == id
}

// AbortedSpans returns for each partition the offsets between which its aborted records lie.
func (v *TransactionView) AbortedSpans() map[topic.PartitionID]topic.OffsetRange {
	spans := map[topic.PartitionID]topic.OffsetRange{}
	for a := range btree.All(&v.abortedRanges) {
		s, ok := spans[a.Partition]
		if !ok {
			s.From = a.First
		}
		spans[a.Partition] = topic.OffsetRange{From: min(s.From, a.First), End: max(s.End, a.End)}
	}
	return spans
}

// addOpen notes the first record of an open transaction in a partition.
func (v *TransactionView) addOpen(t *Transaction, at topic.Position) {
	btree.Set(&v.openRanges, field.PairKey(uint64(at.Partition), uint64(at.Offset)),
		&transactionRange{Partition: at.Partition, Producer: t.Producer, First: at.Offset, OpenedMs: t.ChangedMs})
}

// OpenFrom returns the first offset of each open transaction in a partition, by its KafkaProducer.
func (v *TransactionView) OpenFrom(id topic.PartitionID) map[[16]byte]topic.Offset {
	open := map[[16]byte]topic.Offset{}
	for at := range btree.From(&v.openRanges, field.PairKey(uint64(id), 0)) {
		if at.Partition != id {
			break
		}
		open[KafkaProducer(at.Producer, true)] = at.First
	}
	return open
}

// OpenSince returns a log time, in milliseconds, before which no record from Stable on was appended. It returns false
// if the partition has no open transaction.
func (v *TransactionView) OpenSince(id topic.PartitionID) (timeMs int64, ok bool) {
	open, ok := btree.First(&v.openRanges, field.PairKey(uint64(id), 0))
	if !ok || open.Partition != id {
		return 0, false
	}
	return open.OpenedMs, true
}

// Stable returns the last stable offset of a partition: all records below it are committed or aborted. Without an open
// transaction it is NextOffset. It rises only when the partition is appended to or trimmed.
func (v *TransactionView) Stable(id topic.PartitionID) topic.Offset {
	if btree.Len(&v.openRanges) > 0 {
		if open, ok := btree.First(&v.openRanges, field.PairKey(uint64(id), 0)); ok && open.Partition == id {
			p, _ := v.Partition(id)
			return min(max(open.First, p.Low), p.Next)
		}
	}
	return v.NextOffset(id)
}

// Aborted reports whether a batch between Partition.Low and Stable belongs to an aborted transaction.
func (v *TransactionView) Aborted(b *batch.Meta) bool {
	id := KafkaProducerID(b.Producer)
	if b.Producer != KafkaProducer(id, true) {
		return false
	}

	a, ok := btree.First(&v.abortedRanges, abortedKey(b.Partition, id, b.BaseOffset+1))
	if !ok {
		return false
	}

	sameProducer := a.Partition == b.Partition && a.Producer == id && a.Principal == b.Publisher
	return sameProducer && a.First <= b.BaseOffset
}

// Committed filters stored batches for a reader that must see only committed records. buf[start:] holds consecutive
// batches that end at the offset next. Committed cuts them off at Stable, where the first open transaction begins, and
// replaces each aborted batch by a void batch, which has the same offsets but no records. It overwrites buf, and
// returns it with the new end offset.
//
// Take the view before you read the batches. A later view may have forgotten an aborted transaction whose records
// retention has deleted meanwhile. Errors are those of batch.Parse.
func (v *TransactionView) Committed(id topic.PartitionID, buf []byte, start int, next topic.Offset) ([]byte,
	topic.Offset, error) {
	stable := v.Stable(id)
	aborted := v.HasAborted(id)
	if next <= stable && !aborted {
		return buf, next, nil
	}

	// Up to the first aborted batch, the output equals the input, and nothing is copied.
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
			// From here on the output differs, and could overwrite input that is not parsed yet.
			if inPlace {
				rest = bytes.Clone(rest)
				inPlace = false
			}

			out = b.AppendVoid(out)
		case inPlace:
			out = out[:len(out)+len(b.Raw)]
		default:
			out = append(out, b.Raw...)
		}
	}

	return out, min(next, stable), nil
}
