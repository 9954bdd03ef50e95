package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Times of transactions, in log time.
const (
	// TransactionTimeoutMax is the longest timeout. It is below ProducerTTL, so the sequences of an open transaction do
	// not expire.
	TransactionTimeoutMax = 12 * time.Hour

	// TransactionalIDTTL is how long an id without an open transaction is remembered, unless a limit evicts it.
	TransactionalIDTTL = 7 * 24 * time.Hour
)

// TransactionPhase says what has last happened under a transactional id.
type TransactionPhase uint8

// Phases. One entry ends a transaction, so there is no phase between open and the outcome.
const (
	TransactionEmpty TransactionPhase = iota // The producer has not begun a transaction yet.
	TransactionOpen
	TransactionCommitted
	TransactionAborted
)

// ProducerEpoch names one instance of a transactional producer. Producer ids are positive, so the zero value names
// none.
type ProducerEpoch struct {
	Producer int64
	Epoch    int
}

// epochMax is the highest producer epoch. Kafka's epochs have 16 bits, and its clients do not use the highest value.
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
	ProducerEpoch             // the current instance; all others are fenced
	TimeoutMs     int64
	Phase         TransactionPhase
	ChangedMs     int64  // log time at which the phase began
	ChangedIndex  uint64 // the entry at which the phase began; it tells an open transaction from the next one

	// retired says that a recovery may have lost the producer's last requests. Only a new producer can use the id.
	retired bool

	// abortOnly says that a batch of the open transaction was refused for good. Not every client aborts then, so the
	// machine refuses the commit.
	abortOnly bool

	// previous is the producer's epoch before the current one. If the answer with the new epoch was lost, the producer
	// still uses it, and its retry must not be fenced.
	previous ProducerEpoch

	parts  btree.Tree[topic.PartitionID, Position]
	groups btree.Tree[topic.Name, topic.Name]
}

// NoRecords is the offset of a partition in which a transaction has no record yet.
const NoRecords topic.Offset = -1

// Partitions yields the partitions of an open transaction by id, with the offset of its first record there or
// NoRecords. Their topic may have been deleted.
func (t *Transaction) Partitions() iter.Seq[Position] { return btree.All(&t.parts) }

// PartitionCount is the number of Partitions.
func (t *Transaction) PartitionCount() int { return btree.Len(&t.parts) }

// Groups yields the Kafka groups in which an open transaction may commit offsets, by name.
func (t *Transaction) Groups() iter.Seq[topic.Name] { return btree.All(&t.groups) }

// Estimates of memory.
const (
	transactionPartBytes  = 128 // a partition of a transaction, or the aborted range that it may become
	transactionGroupBytes = 64 + topic.MaxBytes
)

func (t *Transaction) bytes() int {
	return btree.Len(&t.parts)*transactionPartBytes + btree.Len(&t.groups)*transactionGroupBytes
}

// transactionKey sorts by id, then by principal. No principal contains the byte 0, so the last 0 separates the two.
func transactionKey(id topic.Name, principal string) string { return string(id) + "\x00" + principal }

func (t *Transaction) key() string { return transactionKey(t.ID, t.Owner.Principal) }

// Transaction looks up a transactional id of an identity.
func (v *transactionView) Transaction(id topic.Name, principal string) (*Transaction, bool) {
	if stored, ok := btree.Get(&v.transactions, transactionKey(id, principal)); ok {
		return v.expand(stored), true
	}
	return nil, false
}

// TransactionsNamed yields the Transaction of each identity that uses this transactional id.
func (v *transactionView) TransactionsNamed(id topic.Name) iter.Seq[*Transaction] {
	return func(yield func(*Transaction) bool) {
		prefix := transactionKey(id, "")
		for key, stored := range btree.Entries(&v.transactions, prefix) {
			if !strings.HasPrefix(key, prefix) {
				return
			}

			// A longer id that contains the byte 0 can have the same prefix.
			sameID := key[len(prefix):] == stored.principal()
			if sameID && !yield(v.expand(stored)) {
				return
			}
		}
	}
}

// Transactions yields the transactional ids of all identities, by id and principal.
func (v *transactionView) Transactions() iter.Seq[*Transaction] {
	return func(yield func(*Transaction) bool) {
		for id := range btree.All(&v.transactions) {
			if !yield(v.expand(id)) {
				return
			}
		}
	}
}

// TransactionCounts returns the numbers of transactional ids, of open transactions, and of aborted ranges.
func (v *transactionView) TransactionCounts() (ids, open, aborted int) {
	return btree.Len(&v.transactions), btree.Len(&v.openTransactions), btree.Len(&v.abortedRanges)
}

// OpenTransactions yields the open transactions with their keys, starting at the key from.
func (v *transactionView) OpenTransactions(from string) iter.Seq2[string, *Transaction] {
	return btree.Entries(&v.openTransactions, from)
}

// TransactionRef identifies the sender of a transactional command: its id, its certificate and its producer epoch.
type TransactionRef struct {
	ID            topic.Name
	By            Certificate
	ProducerEpoch // as the client has sent them
}

func (r *TransactionRef) fields(f *codec.Fields) {
	codec.Str(f, &r.ID, topic.MaxBytes)
	r.By.fields(f)
	f.Require(r.ID != "" && r.By.Principal != "" && !strings.Contains(r.By.Principal, "\x00"), codec.ErrRange)
	r.ProducerEpoch.fields(f)
}

// Bytes is the most that r adds to a command.
func (r *TransactionRef) Bytes() int {
	return 192 + len(r.ID) + len(r.By.Principal) + len(r.By.Issuer) + len(r.By.Digest)
}

// newProducerField visits a spare producer id, which the machine uses if the command needs a new one. The proposer
// draws it at random, because the machine must be deterministic.
func newProducerField(f *codec.Fields, id *int64) {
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
	newProducerField(f, &c.NewProducer)
	codec.UintMax(f, &c.TimeoutMs, uint64(TransactionTimeoutMax.Milliseconds()))
}

// AddToTransaction adds partitions, a group or both to a transaction, and opens it if necessary.
type AddToTransaction struct {
	TransactionRef
	Partitions []topic.PartitionID
	Group      topic.Name // empty if no group is added
}

func (c *AddToTransaction) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	codec.List(f, &c.Partitions, PositionsMax, codec.Uint[topic.PartitionID])
	codec.Str(f, &c.Group, topic.MaxBytes)
}

// StageOffsets stores offsets in a Kafka group that take effect only if the transaction commits. It checks the member
// as CommitOffsets does, but refuses with StatusConflict. If it names no member, it works even in a group with members.
type StageOffsets struct {
	TransactionRef
	Adds   bool // The command adds the group to the transaction if necessary (KIP-890).
	Commit CommitOffsets
}

func (c *StageOffsets) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	f.Bool(&c.Adds)
	c.Commit.fields(f)
}

// EndTransaction commits or aborts the open transaction, in all its partitions and groups. Each partition that the
// transaction has written to gets a marker: one more offset, without a record. A repeat succeeds and changes nothing.
// The Result has Transaction.
type EndTransaction struct {
	TransactionRef
	Commit      bool
	NewEpoch    bool // Raise the epoch, so that no late request can reach the next transaction (KIP-890).
	NewProducer int64
}

func (c *EndTransaction) fields(f *codec.Fields) {
	c.TransactionRef.fields(f)
	f.Bool(&c.Commit)
	f.Bool(&c.NewEpoch)
	newProducerField(f, &c.NewProducer)
}

// AbortTransaction aborts an open transaction without its producer, which then needs a new epoch.
type AbortTransaction struct {
	ID          topic.Name
	Principal   string
	Index       uint64 // the transaction's ChangedIndex, so that a later transaction is not aborted
	NewProducer int64
	By          string // empty if the cluster acts by itself
}

func (c *AbortTransaction) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, topic.MaxBytes)
	codec.Str(f, &c.Principal, principalBytesMax)
	codec.Uint(f, &c.Index)
	newProducerField(f, &c.NewProducer)
	codec.Str(f, &c.By, principalBytesMax)
}

// ProducerState is what is known about a Kafka producer in one partition.
type ProducerState struct {
	ProducerEpoch
	LastSequence int32
	LastMs       int64        // append time of its last batch
	OpenFrom     topic.Offset // the first record of its open transaction, or NoRecords
}

// KafkaProducers returns the Kafka producers that are remembered in a partition, in no order. Any goroutine may call
// it.
func (m *Machine) KafkaProducers(id topic.PartitionID) (list []ProducerState) {
	m.mu.Lock()
	defer m.mu.Unlock()

	// The map holds each offset plus 1, so that a missing key gives NoRecords below.
	open := map[[16]byte]topic.Offset{}
	for at := range btree.From(&m.next.openRanges, pairKey(uint64(id), 0)) {
		if at.Partition != id {
			break
		}
		open[KafkaProducer(at.Producer, true)] = at.First + 1
	}

	for _, p := range cmp.Or(m.parts[id], &partition{}).producers {
		if w := p.windows[id]; string(p.key.id[:5]) == "kafka" && len(w.batches) > 0 {
			list = append(list, ProducerState{
				ProducerEpoch: ProducerEpoch{kafkaProducerID(p.key.id), int(w.epoch)},
				LastSequence:  int32((w.next - 1) & sequenceMask),
				LastMs:        w.batches[len(w.batches)-1].timeMs,
				OpenFrom:      open[p.key.id] - 1,
			})
		}
	}
	return list
}
