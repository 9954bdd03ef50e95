package txnstate

import (
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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

func (p *ProducerEpoch) Fields(f *codec.Fields) {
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

// KafkaProducerID is the reverse of KafkaProducer.
func KafkaProducerID(producer [16]byte) int64 { return int64(binary.BigEndian.Uint64(producer[8:])) }

// Transaction is a transactional id of one identity, with its producer and its latest transaction. It never changes:
// each command makes a new value.
type Transaction struct {
	ID            topic.Name
	Owner         certstate.Certificate // has only the principal, unless a transaction is open
	ProducerEpoch                       // the current instance; all others are fenced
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

	parts  btree.Tree[topic.PartitionID, topic.Position]
	groups btree.Tree[topic.Name, topic.Name]
}

// NoRecords is the offset of a partition in which a transaction has no record yet.
const NoRecords topic.Offset = -1

// Partitions yields the partitions of an open transaction by id, with the offset of its first record there or
// NoRecords. Their topic may have been deleted.
func (t *Transaction) Partitions() iter.Seq[topic.Position] { return btree.All(&t.parts) }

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
func (v *TransactionView) Transaction(id topic.Name, principal string) (*Transaction, bool) {
	if stored, ok := btree.Get(&v.transactions, transactionKey(id, principal)); ok {
		return v.expand(stored), true
	}
	return nil, false
}

// TransactionsNamed yields the Transaction of each identity that uses this transactional id.
func (v *TransactionView) TransactionsNamed(id topic.Name) iter.Seq[*Transaction] {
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
func (v *TransactionView) Transactions() iter.Seq[*Transaction] {
	return func(yield func(*Transaction) bool) {
		for id := range btree.All(&v.transactions) {
			if !yield(v.expand(id)) {
				return
			}
		}
	}
}

// TransactionCounts returns the numbers of transactional ids, of open transactions, and of aborted ranges.
func (v *TransactionView) TransactionCounts() (ids, open, aborted int) {
	return btree.Len(&v.transactions), btree.Len(&v.openTransactions), btree.Len(&v.abortedRanges)
}

// OpenTransactions yields the open transactions with their keys, starting at the key from.
func (v *TransactionView) OpenTransactions(from string) iter.Seq2[string, *Transaction] {
	return btree.Entries(&v.openTransactions, from)
}

// HasWrittenTo reports whether the transaction is open, and has a record in any partition of a topic.
func (t *Transaction) HasWrittenTo(target *topicstate.Topic) bool {
	return t.Phase == TransactionOpen && slices.ContainsFunc(target.Partitions, func(id topic.PartitionID) bool {
		first, ok := btree.Get(&t.parts, id)
		return ok && first.Offset != NoRecords
	})
}
