package txnstate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// transactionalID is the compact form of a Transaction. It is enough to fence old producers, and to repeat the last
// answer. It is kept to 64 bytes, because Flink leaves an idle id behind for each of its checkpoints. It never changes.
type transactionalID struct {
	key                      string // transactionKey
	producer, producerBefore int64
	changedMs                int64
	changedIndex             uint64
	timeoutMs                uint32
	epoch, epochBefore       int16
	phase                    TransactionPhase
	retired                  bool
}

func (id *transactionalID) principal() string { return id.key[strings.LastIndexByte(id.key, 0)+1:] }

func (id *transactionalID) compareAge(o *transactionalID) int {
	return cmp.Or(cmp.Compare(id.changedIndex, o.changedIndex), strings.Compare(id.key, o.key))
}

// putTransaction stores the compact form of t, and also t itself if it is open. The caller updates the usage.
func (v *TransactionView) putTransaction(t *Transaction) *transactionalID {
	id := &transactionalID{t.key(), t.Producer, t.previous.Producer, t.ChangedMs, t.ChangedIndex, uint32(t.TimeoutMs),
		int16(t.Epoch), int16(t.previous.Epoch), t.Phase, t.retired}
	btree.Set(&v.transactions, id.key, id)
	if t.Phase == TransactionOpen {
		btree.Set(&v.openTransactions, id.key, t)
	}
	return id
}

// expand returns the full Transaction for a compact one.
func (v *TransactionView) expand(id *transactionalID) *Transaction {
	if id.phase == TransactionOpen {
		t, _ := btree.Get(&v.openTransactions, id.key)
		return t
	}

	who := id.principal()
	return &Transaction{ID: topic.Name(id.key[:len(id.key)-len(who)-1]), Owner: certstate.Certificate{Principal: who},
		ProducerEpoch: ProducerEpoch{id.producer, int(id.epoch)}, TimeoutMs: int64(id.timeoutMs), Phase: id.phase,
		ChangedMs: id.changedMs, ChangedIndex: id.changedIndex, retired: id.retired,
		previous: ProducerEpoch{id.producerBefore, int(id.epochBefore)}}
}

// idleIDs indexes the transactional ids that have no open transaction. Restore rebuilds it from the state.
type idleIDs struct {
	counts *apply.Counter
	byAge  map[string][]*transactionalID // by principal; the oldest first
}

func (ids *idleIDs) add(id *transactionalID) {
	who := id.principal()
	i, _ := slices.BinarySearchFunc(ids.byAge[who], id, (*transactionalID).compareAge)
	ids.byAge[who] = slices.Insert(ids.byAge[who], i, id)
	ids.counts.Add(who, 1)
}

func (ids *idleIDs) remove(id *transactionalID) {
	who := id.principal()
	list := ids.byAge[who]
	switch i, _ := slices.BinarySearchFunc(list, id, (*transactionalID).compareAge); {
	case len(list) == 1:
		delete(ids.byAge, who)
	case i == 0: // Removing the oldest id is the usual case, so it avoids moving the others.
		list[0] = nil
		ids.byAge[who] = list[1:]
	default:
		ids.byAge[who] = slices.Delete(list, i, i+1)
	}
	ids.counts.Add(who, -1)
}

// victim returns the id to evict before an identity gets another one, or nil. An identity at its own limit loses its
// oldest id. At the total limit, the identity with the most ids does.
func (ids *idleIDs) victim(who string, limit int) *transactionalID {
	if ids.counts.Of(who) < apply.IdentityLimit(limit) {
		if ids.counts.Total() < limit {
			return nil
		}
		who, _ = ids.counts.Largest()
	}
	return ids.byAge[who][0]
}
