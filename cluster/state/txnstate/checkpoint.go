package txnstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in a chunk of transactions.
const (
	TransactionTag      = 0
	transactionPartTag  = 1
	transactionGroupTag = 2
)

func (t *Transaction) item(f *codec.Fields) {
	checkpoint.Tag(f, TransactionTag)
	codec.Str(f, &t.ID, topic.MaxBytes)
	t.Owner.Fields(f)
	t.Fields(f)
	t.previous.Fields(f)
	codec.UintMax(f, &t.TimeoutMs, uint64(TransactionTimeoutMax.Milliseconds()))
	codec.UintMax(f, &t.Phase, uint64(TransactionAborted))
	codec.UintMax(f, &t.ChangedMs, field.TimeMsMax)
	codec.Uint(f, &t.ChangedIndex)
	f.Bool(&t.retired)
	f.Bool(&t.abortOnly)
}

func transactionPartItem(at *topic.Position) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, transactionPartTag)
		codec.Uint(f, &at.Partition)
		f.Int((*int64)(&at.Offset))
	}
}

func transactionGroupItem(name *topic.Name) checkpoint.Item {
	return func(f *codec.Fields) { checkpoint.Tag(f, transactionGroupTag); codec.Str(f, name, topic.MaxBytes) }
}

func (r *transactionRange) item(f *codec.Fields) {
	codec.Uint(f, &r.Partition)
	codec.UintMax(f, &r.Producer, math.MaxInt64)
	codec.UintMax(f, &r.First, math.MaxInt64)
	codec.UintMax(f, &r.End, math.MaxInt64)
	codec.Str(f, &r.Principal, field.PrincipalBytesMax)
}

// WriteTransactions writes the transactional ids and the aborted ranges. It writes no chunk that would be empty.
func (v *TransactionView) WriteTransactions(w *checkpoint.Writer) {
	if btree.Len(&v.transactions) > 0 {
		w.Begin(checkpoint.Transactions)
	}

	for t := range v.Transactions() {
		if !w.Add(t.item) {
			return
		}
		for at := range t.Partitions() {
			w.Add(transactionPartItem(&at))
		}
		for name := range t.Groups() {
			w.Add(transactionGroupItem(&name))
		}
	}

	checkpoint.AddAll(w, checkpoint.Aborted, btree.All(&v.abortedRanges),
		func(a *transactionRange) checkpoint.Item { return a.item })
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	m               *Machine
	lastTransaction *Transaction
}

// NewReader returns a reader for m.
func (m *Machine) NewReader() *Reader { return &Reader{m: m} }

// Finish counts what each identity uses. Aborted ranges are counted while they are read.
func (r *Reader) Finish() {
	// In the order of age, each idle id is appended to its list, and none has to move.
	for _, id := range slices.SortedFunc(btree.All(&r.m.transactions), (*transactionalID).compareAge) {
		if id.phase == TransactionOpen {
			r.m.countTransaction(r.m.expand(id), 1)
		} else {
			r.m.idleIDs.add(id)
		}
	}
}

// ReadTransaction reads a transactional id, or a partition or a group of the id that was read last. Only an open
// transaction can have partitions and groups.
func (r *Reader) ReadTransaction(c *codec.Cursor) error {
	t, ok := r.lastTransaction, true
	switch tag := checkpoint.TagOf(*c); {
	case tag == TransactionTag || t == nil:
		// If the very first item has another tag, reading it as an id fails, as it should.
		t = new(Transaction)
		if checkpoint.Read(c, t.item) {
			ok = r.lastTransaction == nil || t.key() > r.lastTransaction.key()
			r.lastTransaction = t
			r.m.putTransaction(t)
		}
	case tag == transactionPartTag:
		var at topic.Position
		if checkpoint.Read(c, transactionPartItem(&at)) {
			ok = t.Phase == TransactionOpen && at.Offset >= NoRecords && btree.Append(&t.parts, at.Partition, at)
		}

		// The open ranges are not stored, because they follow from the transactions.
		if at.Offset != NoRecords {
			r.m.addOpen(t, at)
		}
	default:
		var name topic.Name
		if checkpoint.Read(c, transactionGroupItem(&name)) {
			ok = t.Phase == TransactionOpen && btree.Append(&t.groups, name, name)
		}
	}

	if !ok {
		return checkpoint.Errorf("transactional id %q, or one of its partitions or groups, is out of place", t.ID)
	}
	return nil
}

// ReadAborted reads an item of the chunk of aborted ranges.
func (r *Reader) ReadAborted(c *codec.Cursor) error {
	a := new(transactionRange)
	if checkpoint.Read(c, a.item) &&
		(a.First >= a.End || !btree.Append(&r.m.abortedRanges, abortedKey(a.Partition, a.Producer, a.End), a)) {
		return checkpoint.Errorf("an aborted transaction in partition %d is empty or out of order", a.Partition)
	}
	r.m.bytes.Add(a.Principal, transactionPartBytes)
	return nil
}
