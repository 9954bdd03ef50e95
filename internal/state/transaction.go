package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Times of transactions, in log time.
const (
	// TransactionTimeoutMax is the longest timeout. The sequences of an open transaction outlast it (ProducerTTL).
	TransactionTimeoutMax = 12 * time.Hour
	// TransactionalIDTTL is how long an id without an open transaction is remembered at least, while there is room.
	TransactionalIDTTL = 7 * 24 * time.Hour
)

// TransactionPhase says what has last happened under a transactional id.
type TransactionPhase uint8

// Phases. A transaction ends in one entry, so there is none between open and its outcome.
const (
	TransactionEmpty TransactionPhase = iota // the producer has begun none yet
	TransactionOpen
	TransactionCommitted
	TransactionAborted
)

// ProducerEpoch names one instance of a transactional producer. Producer ids are positive; the zero value is nobody.
type ProducerEpoch struct {
	Producer int64
	Epoch    int
}

// epochMax is the highest epoch. Kafka's have 16 bits, and its clients do not use the last one.
const epochMax = math.MaxInt16 - 1

func (p *ProducerEpoch) fields(f *codec.Fields) {
	codec.UintMax(f, &p.Producer, math.MaxInt64)
	codec.UintMax(f, &p.Epoch, math.MaxInt16)
}

// KafkaProducer returns the stored form of the id of a Kafka producer. It is never zero.
func KafkaProducer(id int64, transactional bool) (producer [16]byte) {
	copy(producer[:], "kafka")
	if transactional {
		copy(producer[5:], "txn")
	}
	binary.BigEndian.PutUint64(producer[8:], uint64(id))
	return producer
}

func kafkaProducerID(producer [16]byte) int64 { return int64(binary.BigEndian.Uint64(producer[8:])) }

// Transaction is a transactional id of one identity, with its producer and its latest transaction. It never changes:
// each command makes a new value.
type Transaction struct {
	ID            topic.Name
	Owner         Certificate // has only the principal, unless a transaction is open
	ProducerEpoch             // all others are fenced
	TimeoutMs     int64
	Phase         TransactionPhase
	ChangedMs     int64  // log time at which the phase began
	ChangedIndex  uint64 // and its entry, which tells an open transaction from the next one

	// retired says that a recovery may have lost what its producer did last. Only a new producer can use the id.
	retired bool
	// spoiled says that a batch of the open transaction was refused for good. Not every client aborts then.
	spoiled bool

	before ProducerEpoch // the same instance, if it may not have learnt of its new epoch yet
	parts  btree[topic.PartitionID, Position]
	groups btree[topic.Name, topic.Name]
}

// NoRecords is the offset of a partition in which a transaction has no record yet.
const NoRecords topic.Offset = -1

// Partitions yields the partitions of an open transaction by id, with the offset of its first record there or
// NoRecords. Their topic may have been deleted.
func (t *Transaction) Partitions() iter.Seq[Position] { return t.parts.all() }

// PartitionCount is the number of Partitions.
func (t *Transaction) PartitionCount() int { return t.parts.len }

// Groups yields the Kafka groups in which an open transaction may commit offsets, by name.
func (t *Transaction) Groups() iter.Seq[topic.Name] { return t.groups.all() }

// Estimates of memory.
const (
	transactionPartBytes  = 128 // also of the aborted range that it may become
	transactionGroupBytes = 64 + topic.MaxBytes
)

func (t *Transaction) bytes() int {
	return t.parts.len*transactionPartBytes + t.groups.len*transactionGroupBytes
}

// transactionKey sorts by id. No principal has the byte 0, so the last one divides the key.
func transactionKey(id topic.Name, principal string) string { return string(id) + "\x00" + principal }

func (t *Transaction) key() string { return transactionKey(t.ID, t.Owner.Principal) }

// Transaction looks up a transactional id of an identity.
func (v *View) Transaction(id topic.Name, principal string) (*Transaction, bool) {
	if stored, ok := v.transactions.get(transactionKey(id, principal)); ok {
		return v.expand(stored), true
	}
	return nil, false
}

// TransactionsNamed yields what all identities have under a transactional id.
func (v *View) TransactionsNamed(id topic.Name) iter.Seq[*Transaction] {
	return func(yield func(*Transaction) bool) {
		prefix := transactionKey(id, "")
		for key, stored := range v.transactions.entries(prefix) {
			if !strings.HasPrefix(key, prefix) || key[len(prefix):] == stored.principal() && !yield(v.expand(stored)) {
				return
			}
		}
	}
}

// Transactions yields the transactional ids of all identities, by id and principal.
func (v *View) Transactions() iter.Seq[*Transaction] {
	return func(yield func(*Transaction) bool) {
		for id := range v.transactions.all() {
			if !yield(v.expand(id)) {
				return
			}
		}
	}
}

// TransactionCounts returns the number of Transactions, of the open ones, and of the aborted ranges of offsets.
func (v *View) TransactionCounts() (ids, open, aborted int) {
	return v.transactions.len, v.openTransactions.len, v.abortedRanges.len
}

// OpenTransactions yields those of Transactions that are open, with their keys, from a key on.
func (v *View) OpenTransactions(from string) iter.Seq2[string, *Transaction] {
	return v.openTransactions.entries(from)
}

// TransactionRef is who speaks for a transactional id.
type TransactionRef struct {
	ID            topic.Name
	By            Certificate
	ProducerEpoch // as the client knows them
}

func (r *TransactionRef) fields(f *codec.Fields) {
	codec.Str(f, &r.ID, topic.MaxBytes)
	r.By.fields(f)
	f.Require(r.ID != "" && r.By.Principal != "" && !strings.Contains(r.By.Principal, "\x00"), codec.ErrRange)
	r.ProducerEpoch.fields(f)
}

// Bytes is the most that r adds to a command.
func (r *TransactionRef) Bytes() int { return 192 + len(r.ID) + len(r.By.Principal) + len(r.By.Issuer) }

// newProducer is the field of a command that has the next producer id, in case that one is needed. The proposer draws
// it at random.
func newProducer(f *codec.Fields, id *int64) {
	codec.UintMax(f, id, math.MaxInt64)
	f.Require(*id > 0, codec.ErrRange)
}

// InitTransactions gives a transactional id a new epoch, which fences its earlier producers, and aborts its open
// transaction. A producer that names its current epoch gets a new one only if it is not fenced itself (KIP-360). The
// Result has Transaction and Forgotten.
type InitTransactions struct {
	TransactionRef
	NewProducer int64
	TimeoutMs   int64
}

func (c *InitTransactions) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	newProducer(f, &c.NewProducer)
	codec.UintMax(f, &c.TimeoutMs, uint64(TransactionTimeoutMax.Milliseconds()))
}

// AddToTransaction adds partitions, a group or both to a transaction, and opens it if necessary.
type AddToTransaction struct {
	TransactionRef
	Partitions []topic.PartitionID
	Group      topic.Name // "" = none
}

func (c *AddToTransaction) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	codec.List(f, &c.Partitions, PositionsMax, codec.Uint[topic.PartitionID])
	codec.Str(f, &c.Group, topic.MaxBytes)
}

// StageOffsets keeps offsets in a Kafka group, until the transaction commits or drops them. It is fenced like
// CommitOffsets, with StatusConflict; but without a member it also works in a group that has members.
type StageOffsets struct {
	TransactionRef
	Adds   bool // the group need not have been added (KIP-890)
	Commit CommitOffsets
}

func (c *StageOffsets) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	f.Bool(&c.Adds)
	c.Commit.fields(f)
}

// EndTransaction commits or aborts the open transaction, in all its partitions and groups. Each partition with records
// of it gets one more offset, which has no record. A repeat succeeds and changes nothing. The Result has Transaction.
type EndTransaction struct {
	TransactionRef
	Commit      bool
	NewEpoch    bool // for the next transaction, so that no late request can reach that (KIP-890)
	NewProducer int64
}

func (c *EndTransaction) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	f.Bool(&c.Commit)
	f.Bool(&c.NewEpoch)
	newProducer(f, &c.NewProducer)
}

// AbortTransaction aborts an open transaction without its producer, which then needs a new epoch.
type AbortTransaction struct {
	ID          topic.Name
	Principal   string
	Index       uint64 // its ChangedIndex
	NewProducer int64
	By          string // "" = the cluster itself
}

func (c *AbortTransaction) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, topic.MaxBytes)
	codec.Str(f, &c.Principal, principalBytesMax)
	codec.Uint(f, &c.Index)
	newProducer(f, &c.NewProducer)
	codec.Str(f, &c.By, principalBytesMax)
}

// ProducerState is what is known about a Kafka producer in one partition.
type ProducerState struct {
	ProducerEpoch
	LastSequence int32
	LastMs       int64        // append time of its last batch
	OpenFrom     topic.Offset // the first record of its open transaction, or NoRecords
}

// KafkaProducers returns those that are remembered in a partition, in no order. Any goroutine may call it.
func (m *Machine) KafkaProducers(id topic.PartitionID) (list []ProducerState) {
	m.mu.Lock()
	defer m.mu.Unlock()

	open := map[[16]byte]topic.Offset{}
	for at := range m.next.openRanges.from(pairKey(uint64(id), 0)) {
		if at.Partition != id {
			break
		}
		open[KafkaProducer(at.Producer, true)] = at.First + 1
	}

	for _, p := range cmp.Or(m.parts[id], &partition{}).producers {
		if w := p.windows[id]; string(p.key.id[:5]) == "kafka" && len(w.batches) > 0 {
			list = append(list, ProducerState{ProducerEpoch{kafkaProducerID(p.key.id), int(w.epoch)},
				int32((w.next - 1) & sequenceMask), w.batches[len(w.batches)-1].timeMs, open[p.key.id] - 1})
		}
	}
	return list
}
