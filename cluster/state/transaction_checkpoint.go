package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in a chunk of transactions.
const (
	transactionTag      = 0
	transactionPartTag  = 1
	transactionGroupTag = 2
)

func (t *Transaction) item(f *codec.Fields) {
	tag(f, transactionTag)
	codec.Str(f, &t.ID, topic.MaxBytes)
	t.Owner.fields(f)
	t.ProducerEpoch.fields(f)
	t.previous.fields(f)
	codec.UintMax(f, &t.TimeoutMs, uint64(TransactionTimeoutMax.Milliseconds()))
	codec.UintMax(f, &t.Phase, uint64(TransactionAborted))
	codec.UintMax(f, &t.ChangedMs, timeMsMax)
	codec.Uint(f, &t.ChangedIndex)
	f.Bool(&t.retired)
	f.Bool(&t.abortOnly)
}

func transactionPartItem(at *Position) itemFields {
	return func(f *codec.Fields) {
		tag(f, transactionPartTag)
		codec.Uint(f, &at.Partition)
		f.Int((*int64)(&at.Offset))
	}
}

func transactionGroupItem(name *topic.Name) itemFields {
	return func(f *codec.Fields) { tag(f, transactionGroupTag); codec.Str(f, name, topic.MaxBytes) }
}

func (r *transactionRange) item(f *codec.Fields) {
	codec.Uint(f, &r.Partition)
	codec.UintMax(f, &r.Producer, math.MaxInt64)
	codec.UintMax(f, &r.First, math.MaxInt64)
	codec.UintMax(f, &r.End, math.MaxInt64)
	codec.Str(f, &r.Principal, principalBytesMax)
}

// writeTransactions writes the transactional ids and the aborted ranges. It writes no chunk that would be empty.
func (v *transactionView) writeTransactions(w *chunkWriter) {
	if btree.Len(&v.transactions) > 0 {
		w.begin(chunkTransactions)
	}

	for t := range v.Transactions() {
		if !w.add(t.item) {
			return
		}
		for at := range t.Partitions() {
			w.add(transactionPartItem(&at))
		}
		for name := range t.Groups() {
			w.add(transactionGroupItem(&name))
		}
	}

	addAll(w, chunkAborted, btree.All(&v.abortedRanges), func(a *transactionRange) itemFields { return a.item })
}

// readTransaction reads a transactional id, or a partition or a group of the id that was read last. Only an open
// transaction can have partitions and groups.
func (tm *transactionMachine) readTransaction(r *restorer, c *codec.Cursor) error {
	t, ok := r.lastTransaction, true
	switch tag := tagOf(*c); {
	case tag == transactionTag || t == nil:
		// If the very first item has another tag, reading it as an id fails, as it should.
		t = new(Transaction)
		if read(c, t.item) {
			ok = r.lastTransaction == nil || t.key() > r.lastTransaction.key()
			r.lastTransaction = t
			tm.putTransaction(t)
		}
	case tag == transactionPartTag:
		var at Position
		if read(c, transactionPartItem(&at)) {
			ok = t.Phase == TransactionOpen && at.Offset >= NoRecords && btree.Append(&t.parts, at.Partition, at)
		}

		// The open ranges are not stored, because they follow from the transactions.
		if at.Offset != NoRecords {
			tm.addOpen(t, at)
		}
	default:
		var name topic.Name
		if read(c, transactionGroupItem(&name)) {
			ok = t.Phase == TransactionOpen && btree.Append(&t.groups, name, name)
		}
	}

	if !ok {
		return checkpointError("transactional id %q, or one of its partitions or groups, is out of place", t.ID)
	}
	return nil
}

func (tm *transactionMachine) readAborted(_ *restorer, c *codec.Cursor) error {
	a := new(transactionRange)
	if read(c, a.item) &&
		(a.First >= a.End || !btree.Append(&tm.abortedRanges, abortedKey(a.Partition, a.Producer, a.End), a)) {
		return checkpointError("an aborted transaction in partition %d is empty or out of order", a.Partition)
	}
	tm.m.usage.transactionBytes.add(a.Principal, transactionPartBytes)
	return nil
}
