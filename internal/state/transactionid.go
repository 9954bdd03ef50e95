package state

import (
	"cmp"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// transactionalID is what stays of a Transaction while none is open: enough to fence its producers, and to repeat its
// last answer. It has 64 bytes, because Flink leaves one for each checkpoint. It never changes.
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

// putTransaction stores t. It does not count it.
func (v *View) putTransaction(t *Transaction) *transactionalID {
	id := &transactionalID{t.key(), t.Producer, t.before.Producer, t.ChangedMs, t.ChangedIndex, uint32(t.TimeoutMs),
		int16(t.Epoch), int16(t.before.Epoch), t.Phase, t.retired}
	v.transactions.set(id.key, id)
	if t.Phase == TransactionOpen {
		v.openTransactions.set(id.key, t)
	}
	return id
}

// expand returns what putTransaction was given.
func (v *View) expand(id *transactionalID) *Transaction {
	if id.phase == TransactionOpen {
		t, _ := v.openTransactions.get(id.key)
		return t
	}
	who := id.principal()
	return &Transaction{ID: topic.Name(id.key[:len(id.key)-len(who)-1]), Owner: Certificate{Principal: who},
		ProducerEpoch: ProducerEpoch{id.producer, int(id.epoch)}, TimeoutMs: int64(id.timeoutMs), Phase: id.phase,
		ChangedMs: id.changedMs, ChangedIndex: id.changedIndex, retired: id.retired,
		before: ProducerEpoch{id.producerBefore, int(id.epochBefore)}}
}

// idleIDs has the transactional ids without an open transaction. It follows from the state.
type idleIDs struct {
	counts *shares
	byAge  map[string][]*transactionalID // by principal; the oldest first
}

func (s *idleIDs) add(id *transactionalID) {
	who := id.principal()
	i, _ := slices.BinarySearchFunc(s.byAge[who], id, (*transactionalID).compareAge)
	s.byAge[who] = slices.Insert(s.byAge[who], i, id)
	s.counts.add(who, 1)
}

func (s *idleIDs) remove(id *transactionalID) {
	who := id.principal()
	list := s.byAge[who]
	switch i, _ := slices.BinarySearchFunc(list, id, (*transactionalID).compareAge); {
	case len(list) == 1:
		delete(s.byAge, who)
	case i == 0: // the usual case must not move the others
		list[0], s.byAge[who] = nil, list[1:]
	default:
		s.byAge[who] = slices.Delete(list, i, i+1)
	}
	s.counts.add(who, -1)
}

// surplus returns the id that must go before an identity gets another one, or nil. It is the identity's oldest, or the
// oldest of the identity that has most.
func (i *idleIDs) surplus(who string, limit int) *transactionalID {
	if i.counts.of(who) < half(limit) {
		if i.counts.all < limit {
			return nil
		}
		who, _ = i.counts.most()
	}
	return i.byAge[who][0]
}
