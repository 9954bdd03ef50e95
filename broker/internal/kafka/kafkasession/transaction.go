package kafkasession

import (
	"context"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Transaction is a caller's access to one of its transactional ids, for one request.
//
// Its methods work only on the leader. A node that forwarded them could deliver a request long after its client has
// given up, for example after a pause, and so end the client's next transaction halfway.
type Transaction struct {
	caller  *session.Caller
	catchUp func() *apierror.Error // see catchUpOnce
	ref     txnstate.TransactionRef
}

// OpenTransaction checks the right on a transactional id. producer and epoch are negative if the client has none.
func OpenTransaction(a *session.Access, id string, producer int64, epoch int16) (*Transaction, *apierror.Error) {
	c, _ := session.CallerOf(a)
	if !c.Node.Authority.Valid() {
		return nil, authz.ErrNoQuorum
	}
	if fail := a.For(session.Transacting).Check(id); fail != nil {
		return nil, fail
	}

	t := &Transaction{c, catchUpOnce(c), txnstate.TransactionRef{ID: topic.Name(id), By: authz.TransactionOwner(&c.Peer)}}
	if producer > 0 && epoch >= 0 {
		t.ref.ProducerEpoch = txnstate.ProducerEpoch{Producer: producer, Epoch: int(epoch)}
	}
	return t, nil
}

func newProducerID() int64 { return 1 + rand.Int64N(math.MaxInt64) }

// propose proposes a command and waits for its result. It never forwards to another node; see Transaction.
func (t *Transaction) propose(cmd []byte) (apply.Result, *apierror.Error) {
	return t.proposeIf(cmd, func() *apierror.Error { return nil })
}

// proposeIf is propose with a last check, which runs when the command has waited for its turn.
func (t *Transaction) proposeIf(cmd []byte, check func() *apierror.Error) (apply.Result, *apierror.Error) {
	c := t.caller
	release, fail := c.Admit(cmd)
	if fail != nil {
		return apply.Result{}, fail
	}
	defer release()

	if fail := check(); fail != nil {
		c.CountFailure(fail)
		return apply.Result{}, fail
	}

	r, _, err := c.Node.Replica.ProposeAndWait(c.Context(), cmd)
	fail = apierror.FromResult(&r)
	if err != nil {
		fail = apierror.From(c.Node.Logger, err)
	}
	if fail != nil {
		c.CountFailure(fail)
	}
	return r, fail
}

// Init begins a new epoch; see txnstate.InitTransactions. timeout is at most txnstate.TransactionTimeoutMax.
func (t *Transaction) Init(timeout time.Duration) (*txnstate.Transaction, *apierror.Error) {
	r, fail := t.propose(state.Encode(&txnstate.InitTransactions{TransactionRef: t.ref, NewProducer: newProducerID(),
		TimeoutMs: timeout.Milliseconds()}))
	t.count(&r, "fenced")

	outcome := txnstate.OutcomeOf(&r)
	if outcome.Forgotten != nil {
		noteForgotten(t.caller.Node, outcome.Forgotten)
	}
	return outcome.Transaction, fail
}

// Partitions returns the partitions of a topic that the caller may add. A missing topic has none.
func (t *Transaction) Partitions(text string) ([]topic.PartitionID, *apierror.Error) {
	return partitionsOf(t.caller, t.catchUp, text, func(name topic.Name) *apierror.Error {
		return t.caller.Require(session.Publishing, name)
	})
}

// Add adds partitions from Partitions to the transaction, and opens it if necessary.
func (t *Transaction) Add(partitions []topic.PartitionID) *apierror.Error {
	for some := range slices.Chunk(partitions, field.PositionsMax) {
		if _, fail := t.propose(state.Encode(&txnstate.AddToTransaction{TransactionRef: t.ref,
			Partitions: some})); fail != nil {
			return fail
		}
	}
	return nil
}

// AddGroup is Add for a group.
func (t *Transaction) AddGroup(g *Group) *apierror.Error {
	_, fail := t.propose(state.Encode(&txnstate.AddToTransaction{TransactionRef: t.ref, Group: g.name}))
	return fail
}

// Commit stages offsets of a group, which take effect when the transaction commits; see groupstate.StageOffsets. With
// adds, it also adds the group to the transaction.
func (t *Transaction) Commit(g *Group, ref kafkagroup.MemberRef, offsets []groupstate.CommittedOffset,
	adds bool) error {
	commit, err := g.commitCommand(ref, offsets, true)
	if err == kafkagroup.ErrRebalancing || err == kafkagroup.ErrStaleEpoch { // Producers do not expect these errors.
		err = kafkagroup.ErrGeneration
	}
	if err != nil {
		return err
	}
	if fail := g.attach(g.topicsOf(offsets), ref.Generation >= 0); fail != nil {
		return fail
	}

	cmd := &groupstate.StageOffsets{TransactionRef: t.ref, Adds: adds, Commit: *commit}
	r, fail := t.proposeIf(state.Encode(cmd), func() *apierror.Error { return t.checkStaged(cmd) })
	switch {
	case r.Status == apply.StatusConflict:
		return kafkagroup.ErrGeneration
	case fail != nil:
		return fail
	case r.Created:
		g.auditCreation()
	}

	return nil
}

// BeganAfter reports whether the transaction that is open now began after a log time. Before version 5 of
// TxnOffsetCommit, the epoch does not tell a producer's transactions apart. So a request that has waited since then
// belongs to a transaction that its client has given up.
func (t *Transaction) BeganAfter(timeMs int64) bool {
	stored, exists := t.caller.Node.Replica.View().Transaction(t.ref.ID, t.ref.By.Principal)
	return exists && stored.Phase == txnstate.TransactionOpen && stored.ChangedMs > timeMs
}

// stagedOffsetsMax limits the offsets of one transaction. A single command commits them all, and is never refused.
const stagedOffsetsMax = 20_000

func (t *Transaction) checkStaged(cmd *groupstate.StageOffsets) *apierror.Error {
	if t.caller.Node.Replica.View().StagedAfter(cmd) <= stagedOffsetsMax {
		return nil
	}

	return apierror.Rejected(protocol.CodeLimit, fmt.Sprintf("a transaction can commit offsets in %d partitions; "+
		"abort it, and use several transactions", stagedOffsetsMax)).WithLimit(apply.LimitTransactionBytes)
}

// End commits or aborts; see txnstate.EndTransaction.
func (t *Transaction) End(commit, newEpoch bool) (*txnstate.Transaction, *apierror.Error) {
	r, fail := t.propose(state.Encode(&txnstate.EndTransaction{TransactionRef: t.ref, Commit: commit, NewEpoch: newEpoch,
		NewProducer: newProducerID()}))
	if commit {
		t.count(&r, "committed")
	} else {
		t.count(&r, "aborted")
	}
	return txnstate.OutcomeOf(&r).Transaction, fail
}

// count counts the transaction that a command has ended, if any.
func (t *Transaction) count(r *apply.Result, outcome string) {
	t.caller.Node.Metrics.Transactions.WithLabelValues(outcome).Add(float64(r.Count))
}

// MaySeeTransaction reports whether a transactional id is the caller's own, or the caller has observe or admin.
func MaySeeTransaction(c *session.Caller, t *txnstate.Transaction) bool {
	s := c.Subject()
	return t.Owner.Principal == string(c.Peer.Principal) && session.Transacting.Decide(s, t.ID).Allow ||
		s.Has(policy.Observe).Allow || s.Has(policy.Admin).Allow
}

// Transactions yields the transactional ids that the caller may see.
func Transactions(a *session.Access) iter.Seq[*txnstate.Transaction] {
	c, _ := session.CallerOf(a)
	return func(yield func(*txnstate.Transaction) bool) {
		for t := range c.Node.Replica.View().Transactions() {
			if MaySeeTransaction(c, t) && !yield(t) {
				return
			}
		}
	}
}

// FindTransaction checks the right of the request on a transactional id, and looks it up. Several identities can use
// the same id. It prefers the caller's own, then an open one that the caller may see, then any that it may see. It
// returns nil if there is none.
func FindTransaction(a *session.Access, id string) (found *txnstate.Transaction, _ *apierror.Error) {
	if fail := a.Check(id); fail != nil {
		return nil, fail
	}

	c, _ := session.CallerOf(a)
	for t := range c.Node.Replica.View().TransactionsNamed(topic.Name(id)) {
		if t.Owner.Principal == string(a.Peer.Principal) {
			return t, nil
		}
		if MaySeeTransaction(c, t) && (found == nil || t.Phase == txnstate.TransactionOpen) {
			found = t
		}
	}

	return found, nil
}

// PartitionsOf yields the partitions of a transaction in the topics that the caller may use.
func PartitionsOf(a *session.Access, t *txnstate.Transaction) iter.Seq[topicstate.Partition] {
	c, _ := session.CallerOf(a)
	return func(yield func(topicstate.Partition) bool) {
		view := c.Node.Replica.View()
		subject := a.Subject()
		for at := range t.Partitions() {
			if p, ok := view.Partition(at.Partition); ok && session.MayUse(subject, p.Topic) && !yield(p) {
				return
			}
		}
	}
}

// Producers returns the Kafka producers that the cluster remembers in a partition.
func (t ReadableTopic) Producers(index uint32) ([]state.ProducerState, *apierror.Error) {
	p, fail := t.Partition(index)
	if fail != nil {
		return nil, fail
	}
	return t.caller.Node.Replica.KafkaProducers(p.ID), nil
}

// AbortCommand returns the command that aborts an open transaction without its producer. by is the administrator,
// or "".
func AbortCommand(t *txnstate.Transaction, by string) []byte {
	return state.Encode(&txnstate.AbortTransaction{ID: t.ID, Principal: t.Owner.Principal, Index: t.ChangedIndex,
		NewProducer: newProducerID(), By: by})
}

// abortEvery is how often the leader looks for transactions to abort.
const abortEvery = time.Second

// AbortTransactions runs for one term of the leader. It aborts the transactions that have timed out, and those whose
// producer has lost its access or its permission.
func AbortTransactions(ctx context.Context, n *session.Node) {
	// Rights are not checked again every second: all transactions up to checkedIndex were allowed under the version
	// checked. A new policy, revocation or CRL starts over.
	var checked cluster.AuthVersion
	var checkedIndex uint64
	trustChanged, cancel := n.Identity.Changed()
	defer cancel()

	for range tick.Aligned(ctx, abortEvery) {
		n.Authority.CatchUp() // Put the policy that this node has applied in force.
		version := n.Authority.Version()
		view := n.Replica.View()
		nowMs := n.Replica.LogTimeMs()
		if version != checked {
			checkedIndex = 0
		}

		select {
		case <-trustChanged:
			checkedIndex = 0
		default:
		}

		var aborting sync.WaitGroup
		checked = version
		upTo := view.Applied()
		for _, t := range view.OpenTransactions("") {
			var reason string
			switch {
			case nowMs-t.ChangedMs > t.TimeoutMs:
				reason = "timeout"
			case t.ChangedIndex <= checkedIndex:
				continue
			case n.Authority.CheckCredential(n.Authority.RecordedCredential(&t.Owner)) != nil:
				reason = "revoked"
			case !session.Transacting.Decide(n.Authority.Policy().For(t.Owner.Principal), t.ID).Allow:
				reason = "denied"
			default:
				continue
			}

			upTo = min(upTo, t.ChangedIndex-1) // The abort may fail, so the next round must check this one again.
			aborting.Add(1)
			n.Replica.Propose(AbortCommand(t, ""), func(r apply.Result, _ uint64, err error) {
				defer aborting.Done()
				if err == nil && r.Status.Done() {
					NoteAbort(n, t, reason)
				}
			})
		}

		// Wait, so that the next round does not propose the same aborts again.
		aborting.Wait()
		checkedIndex = upTo
	}
}

// noteForgotten counts and logs that a transactional id has made room for another one.
func noteForgotten(n *session.Node, t *txnstate.Transaction) {
	n.Metrics.ForgottenIDs.Inc()
	if skipped, ok := n.LogLimiter.Allow(t.Owner.Principal, "transactional id forgotten"); ok {
		n.Logger.Warn("transactional id forgotten to make room; use fewer ids, or give the nodes more memory",
			"transactional_id", t.ID, "identity", t.Owner.Principal,
			"idle", time.Duration(n.Replica.LogTimeMs()-t.ChangedMs)*time.Millisecond, "suppressed", skipped)
	}
}

// NoteAbort counts and logs that the broker has aborted a transaction.
func NoteAbort(n *session.Node, t *txnstate.Transaction, reason string) {
	n.Metrics.Transactions.WithLabelValues(reason).Inc()
	if skipped, ok := n.LogLimiter.Allow(t.Owner.Principal, "transaction "+reason); ok {
		n.Logger.Warn("transaction aborted", "transactional_id", t.ID, "identity", t.Owner.Principal, "reason", reason,
			"suppressed", skipped,
			"do", "its producer must send the records again; after a timeout, commit sooner or raise transaction.timeout.ms")
	}
}
