package txnstate

import (
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TransactionRef identifies the sender of a transactional command: its id, its certificate and its producer epoch.
type TransactionRef struct {
	ID            topic.Name
	By            certstate.Certificate
	ProducerEpoch // as the client has sent them
}

func (r *TransactionRef) Fields(f *codec.Fields) {
	codec.Str(f, &r.ID, topic.MaxBytes)
	r.By.Fields(f)
	f.Require(r.ID != "" && r.By.Principal != "" && !strings.Contains(r.By.Principal, "\x00"), codec.ErrRange)
	r.ProducerEpoch.Fields(f)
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
// Result has an Outcome.
type InitTransactions struct {
	TransactionRef
	NewProducer int64
	TimeoutMs   int64
}

func (c *InitTransactions) Fields(f *codec.Fields) {
	c.TransactionRef.Fields(f)
	newProducerField(f, &c.NewProducer)
	codec.UintMax(f, &c.TimeoutMs, uint64(TransactionTimeoutMax.Milliseconds()))
}

// AddToTransaction adds partitions, a group or both to a transaction, and opens it if necessary.
type AddToTransaction struct {
	TransactionRef
	Partitions []topic.PartitionID
	Group      topic.Name // empty if no group is added
}

func (c *AddToTransaction) Fields(f *codec.Fields) {
	c.TransactionRef.Fields(f)
	codec.List(f, &c.Partitions, field.PositionsMax, codec.Uint[topic.PartitionID])
	codec.Str(f, &c.Group, topic.MaxBytes)
}

// EndTransaction commits or aborts the open transaction, in all its partitions and groups. Each partition that the
// transaction has written to gets a marker: one more offset, without a record. A repeat succeeds and changes nothing.
// The Result has an Outcome.
type EndTransaction struct {
	TransactionRef
	Commit      bool
	NewEpoch    bool // Raise the epoch, so that no late request can reach the next transaction (KIP-890).
	NewProducer int64
}

func (c *EndTransaction) Fields(f *codec.Fields) {
	c.TransactionRef.Fields(f)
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

func (c *AbortTransaction) Fields(f *codec.Fields) {
	codec.Str(f, &c.ID, topic.MaxBytes)
	codec.Str(f, &c.Principal, field.PrincipalBytesMax)
	codec.Uint(f, &c.Index)
	newProducerField(f, &c.NewProducer)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// Outcome is the Result.Detail of the commands about transactions.
type Outcome struct {
	Transaction *Transaction // the transaction after the command
	Forgotten   *Transaction // the idle id that was evicted for a new one
}

// OutcomeOf returns the Outcome in a result. It is zero for a refusal, and if another node has applied the command.
func OutcomeOf(r *apply.Result) Outcome {
	outcome, _ := r.Detail.(Outcome)
	return outcome
}
