package state_test

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// transactional is a producer. It uses KIP-890 unless keepsEpoch is set.
type transactional struct {
	*log
	txnstate.TransactionRef
	keepsEpoch bool
	sequences  map[topic.PartitionID]uint64
}

func (l *log) transactional(principal string, id topic.Name) *transactional {
	return &transactional{log: l,
		ID: id, By: certstate.Certificate{Principal: principal}}
}

func (t *transactional) learn(cmd []byte) apply.Status {
	r := t.apply(cmd)[0]
	if r.Status == apply.StatusOK && txnstate.OutcomeOf(&r).Transaction.ProducerEpoch != t.ProducerEpoch {
		t.ProducerEpoch, t.sequences = txnstate.OutcomeOf(&r).Transaction.ProducerEpoch, map[topic.PartitionID]uint64{}
	}
	return r.Status
}

func (t *transactional) init() apply.Status {
	return t.learn(state.Encode(&txnstate.InitTransactions{TransactionRef: t.TransactionRef, NewProducer: int64(t.n + 1)}))
}

func (t *transactional) end(commit bool) apply.Status {
	return t.learn(state.Encode(&txnstate.EndTransaction{TransactionRef: t.TransactionRef, Commit: commit,
		NewEpoch: !t.keepsEpoch, NewProducer: int64(t.n + 1)}))
}

func (t *transactional) produceCommand(id topic.PartitionID) []byte {
	records, info := blob(2, "x")
	return state.AppendProduce(nil, &producerstate.Produce{Oldest: true, Transaction: &t.TransactionRef, Adds: true,
		Publish: producerstate.Publish{Principal: t.By.Principal, Producer: txnstate.KafkaProducer(t.Producer, true),
			Batches: []producerstate.PublishBatch{{Partition: id, Epoch: uint64(t.Epoch), Sequence: t.sequences[id], Info: info,
				Records: records}}}})
}

// produce writes two records.
func (t *transactional) produce(id topic.PartitionID) apply.Status {
	status := t.apply(t.produceCommand(id))[0].Status
	if status == apply.StatusOK {
		t.sequences[id] += 2
	}
	return status
}

func (t *transactional) stage(id topic.PartitionID, offset topic.Offset) apply.Status {
	return t.apply(state.Encode(&groupstate.StageOffsets{TransactionRef: t.TransactionRef, Adds: true,
		Commit: groupstate.CommitOffsets{Group: "g",
			Offsets: []groupstate.CommittedOffset{{Partition: id, Offset: offset}}}}))[0].Status
}

// restart continues with a machine that was restored from a checkpoint.
func (l *log) restart(limits apply.Limits) {
	restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
	if err != nil || restored.Digest() != l.m.Digest() {
		l.t.Fatalf("the restored machine differs: %v", err)
	}
	l.m.Adopt(restored)
}

func (l *log) is(got, want apply.Status) {
	l.t.Helper()
	if got != want {
		l.t.Fatalf("got %v, want %v", got, want)
	}
}

func transactionCommands() [][]byte {
	p := new(log).transactional("p", "id")
	p.Producer = 5
	return [][]byte{p.produceCommand(1),
		state.Encode(&txnstate.InitTransactions{TransactionRef: p.TransactionRef, NewProducer: 5}),
		state.Encode(&txnstate.AddToTransaction{TransactionRef: p.TransactionRef, Partitions: []topic.PartitionID{1},
			Group: "g"}),
		state.Encode(&groupstate.StageOffsets{TransactionRef: p.TransactionRef, Commit: groupstate.CommitOffsets{Group: "g",
			Offsets: []groupstate.CommittedOffset{{Partition: 1}}}}),
		state.Encode(&txnstate.EndTransaction{TransactionRef: p.TransactionRef, NewProducer: 6}),
		state.Encode(&txnstate.AbortTransaction{ID: "id", Principal: "p", Index: 3, NewProducer: 7})}
}

// TestCommittedAgainstAModel interleaves producers, and compares what a reader gets with what was committed.
func TestCommittedAgainstAModel(t *testing.T) {
	suite.Need(t, suite.Check)
	rapid.Check(t, func(rt *rapid.T) {
		l := newLog(t, apply.Limits{})
		id := l.create("a", 1)[0]
		producers := []*transactional{l.transactional("x", "1"), l.transactional("x", "2"), l.transactional("y", "1")}
		producers[0].keepsEpoch = true
		var stored []byte
		var committed []topic.Offset
		open := map[*transactional][]topic.Offset{}
		for _, p := range producers {
			p.init()
		}

		for range 60 {
			p, next := rapid.SampledFrom(producers).Draw(rt, "producer"), l.m.View().NextOffset(id)
			switch step := rapid.IntRange(0, 8).Draw(rt, "step"); step {
			case 0:
				l.apply(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: id,
					Low: rapid.SampledFrom([]topic.Offset{next / 4, next / 2}).Draw(rt, "low")}}}),
					state.Encode(&state.RotateSegment{Segment: l.m.View().Segment()}))
			case 1: // somebody else uses the producer's id
				records, info := blob(1, "x")
				l.apply(state.AppendPlainPublish(nil, &producerstate.PlainPublish{Publish: producerstate.Publish{Principal: "z",
					Producer: txnstate.KafkaProducer(p.Producer, true),
					Batches:  []producerstate.PublishBatch{{Partition: id, Info: info, Records: records}}}}))
				committed = append(committed, next)
			case 2:
				p.init()
				delete(open, p)
			case 3, 4:
				p.end(step == 3)
				if step == 3 {
					committed = append(committed, open[p]...)
				}
				delete(open, p)
			default:
				l.is(p.produce(id), apply.StatusOK)
				open[p] = append(open[p], next, next+1)
			}

			for _, a := range l.e.Appends {
				stored = append(stored, a.Raw...)
			}

			if rapid.Bool().Draw(rt, "restart") {
				l.restart(apply.Limits{})
			}

			part, _ := l.m.View().Partition(id)
			stable := max(part.Low, slices.Min(append(slices.Concat(slices.Collect(maps.Values(open))...), part.Next)))
			hidden := func(at topic.Offset) bool { return at < part.Low || at >= stable }
			want := slices.DeleteFunc(slices.Sorted(slices.Values(committed)), hidden)
			rest, end, err := l.m.View().Committed(id, slices.Clone(stored), 0, part.Next)
			var got []topic.Offset

			for b := new(batch.Batch); len(rest) > 0 && err == nil; {
				if rest, err = batch.Parse(rest, b); err == nil {
					err = b.Each(func(at topic.Offset, _ *batch.Record, _ []byte) bool {
						if at >= part.Low {
							got = append(got, at)
						}
						return true
					})
				}
			}

			if got, want := fmt.Sprint(got, max(end, part.Low), l.m.View().Stable(id), err),
				fmt.Sprint(want, stable, stable, nil); got != want {
				rt.Fatalf("got %s, want %s", got, want)
			}
		}
	})
}

func TestTransactionsAreLimited(t *testing.T) {
	limits := apply.Limits{Transactions: 32, TransactionalIDs: 32, TransactionBytes: 2 * 16 * 128}
	l := newLog(t, limits)
	id := l.create("a", 1)[0]
	idle := l.transactional("x", "idle")
	idle.init()
	var open []*transactional
	for i := range 16 {
		open = append(open, l.transactional("x", topic.Name(fmt.Sprint(i))))
		l.is(open[i].init()|open[i].produce(id), apply.StatusOK)
	}
	l.restart(limits)
	if r := l.apply(idle.produceCommand(id))[0]; r.Limit != apply.LimitTransactions {
		t.Errorf("one transaction too many: got %+v", r)
	}
	other := l.transactional("y", "0")
	l.is(other.init()|other.produce(id)|other.end(true), apply.StatusOK)

	p := open[0]
	for _, p := range open {
		l.is(p.end(false), apply.StatusOK)
	}
	l.restart(limits)
	l.is(p.produce(id), apply.StatusLimit)
	l.apply(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: id, Low: 1 << 20}}}),
		state.Encode(&state.RotateSegment{Segment: 1}))
	for range 100 { // adjacent ones take no more room
		l.is(p.produce(id)|p.end(false), apply.StatusOK)
	}

	l.is(p.produce(id), apply.StatusOK)
	l.at += (txnstate.TransactionalIDTTL + time.Second).Milliseconds()
	l.apply(state.Encode(&state.RotateSegment{Segment: 2}))
	if n, _, _ := l.m.View().TransactionCounts(); n != 1 {
		t.Errorf("%d ids are left; only the open one should be", n)
	}
}

func TestOldestIdleIDMakesRoom(t *testing.T) {
	limits := apply.Limits{TransactionalIDs: 32}
	l := newLog(t, limits)
	part := l.create("a", 1)[0]
	forgets := func(who string, id int, want string) {
		t.Helper()
		r := l.apply(state.Encode(&txnstate.InitTransactions{NewProducer: 1,
			TransactionRef: l.transactional(who, topic.Name(fmt.Sprint(id))).TransactionRef}))[0]
		var got string
		if forgotten := txnstate.OutcomeOf(&r).Forgotten; forgotten != nil {
			got = forgotten.Owner.Principal + string(forgotten.ID)
		}
		if r.Status != apply.StatusOK || got != want {
			t.Fatalf("id %d of %s: %v, and %q is forgotten; want %q", id, who, r.Status, got, want)
		}
	}

	open := l.transactional("x", "open")
	l.is(open.init()|open.produce(part), apply.StatusOK)
	for id := 16; id > 0; id-- {
		forgets("y", id, "")
		forgets("x", id, "")
	}

	forgets("x", 16, "") // it is the newest now
	l.restart(limits)
	forgets("x", 17, "x15")
	forgets("z", 1, "x14")
	forgets("z", 2, "y16")
	l.is(open.end(true), apply.StatusOK)
}

// A producer whose sequences were forgotten could commit a repeat, or a transaction with a gap.
func TestForgottenSequencesEndATransaction(t *testing.T) {
	l := newLog(t, apply.Limits{PrincipalProducers: 1})
	id := l.create("a", 1)[0]
	p := l.transactional("x", "1")
	p.keepsEpoch = true
	l.is(p.init(), apply.StatusOK)
	first := p.produceCommand(id)
	l.is(p.produce(id), apply.StatusOK)
	l.is(l.apply(first)[0].Status, apply.StatusDuplicate)
	l.apply(publish(id, "x", 1, 0, 0, 1))
	l.is(l.apply(first)[0].Status, apply.StatusConflict)
	l.is(p.produce(id), apply.StatusConflict)
	l.restart(apply.Limits{PrincipalProducers: 1})
	l.is(p.end(true), apply.StatusNoTransaction)
	l.is(p.end(false), apply.StatusOK)
	l.is(p.produce(id)|p.end(true), apply.StatusOK) // between transactions it goes on, as on Kafka
}

func TestEpochsRunOut(t *testing.T) {
	l := newLog(t, apply.Limits{})
	id := l.create("a", 1)[0]
	p := l.transactional("x", "1")
	for p.init(); p.Epoch < 1<<15-2; {
		l.is(p.end(false), apply.StatusOK)
	}

	l.is(p.produce(id), apply.StatusOK)
	lost := *p
	l.is(p.end(true)|lost.end(true), apply.StatusOK)
	if p.Epoch != 0 || p.Producer == 2 || lost.ProducerEpoch != p.ProducerEpoch {
		t.Errorf("the producer is %v, and after a repeat %v", p.ProducerEpoch, lost.ProducerEpoch)
	}
	l.is(p.produce(id), apply.StatusOK)
}

func TestStagedOffsets(t *testing.T) {
	l := newLog(t, apply.Limits{})
	a, b := l.create("a", 1)[0], l.create("b", 1)[0]
	p := l.transactional("x", "1")
	want := func(offset topic.Offset) {
		t.Helper()
		g, _ := l.m.View().KafkaGroup("g")
		if o, ok := g.Offset(a); !ok || o.Offset != offset || g.Unstable(a) || g.Unstable(b) {
			t.Fatalf("the offset is %v, want %d", o, offset)
		}
		l.restart(apply.Limits{})
	}
	l.is(p.init()|p.stage(a, 1)|p.stage(b, 1)|p.produce(b), apply.StatusOK)
	l.at += 2 * groupstate.KafkaEmptyGroupTTL.Milliseconds()
	l.apply(deleteKafkaGroup("g", true), state.Encode(&state.DeleteTopic{Name: "b"}))
	l.restart(apply.Limits{})
	l.is(p.end(true), apply.StatusOK)
	want(1)

	l.is(p.stage(a, 2), apply.StatusOK)
	l.at++
	l.apply(commitOffsets("ops", "", 0, groupstate.CommittedOffset{Partition: a, Offset: 9}))
	l.is(p.end(true), apply.StatusOK)
	want(9)
}

func TestOffsetIsUnstableUntilEachTransactionHasEnded(t *testing.T) {
	l := newLog(t, apply.Limits{})
	a := l.create("a", 1)[0]
	producers := []*transactional{l.transactional("x", "1"), l.transactional("x", "2"), l.transactional("y", "1")}
	for i, p := range producers {
		l.is(p.init()|p.stage(a, 9)|p.stage(a, topic.Offset(i)), apply.StatusOK)
	}

	for n, i := range []int{1, 2, 0} {
		l.restart(apply.Limits{})
		l.is(producers[i].end(i == 1), apply.StatusOK)
		g, _ := l.m.View().KafkaGroup("g")
		if o, ok := g.Offset(a); !ok || o.Offset != 1 || g.Unstable(a) != (n < 2) {
			t.Fatalf("after %d transactions the offset is %v, unstable: %t", n+1, o, g.Unstable(a))
		}
	}
}

// Flink uses an id for each checkpoint, and repeats the commit of its savepoint when it resumes.
func TestFinishedIDsAreSmallAndMany(t *testing.T) {
	suite.Need(t, suite.Check)
	const ids, bytesMax, flink = 40_000, 300, "spiffe://example.org/client/flink-orders"
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&memberstate.SetMemory{Node: "n1", Bytes: 1 << 30}))
	part := l.create("a", 1)[0]
	checkpoint := func(n int) *transactional {
		return l.transactional(flink, topic.Name(fmt.Sprint("orders-to-warehouse-sink-0-", n)))
	}
	var savepoints []transactional

	for n, keepsEpoch := range []bool{true, false} {
		p := checkpoint(n)
		p.keepsEpoch = keepsEpoch
		l.is(p.init()|p.produce(part), apply.StatusOK)
		savepoints = append(savepoints, *p)
		l.is(p.end(true), apply.StatusOK)
	}

	heap := func() int {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return int(s.HeapAlloc)
	}

	before := heap()
	for n := len(savepoints); n < ids; n++ {
		l.is(checkpoint(n).init(), apply.StatusOK)
	}

	each := (heap() - before) / ids
	t.Logf("an id takes %d bytes of heap", each)
	if each > bytesMax {
		t.Errorf("an id takes %d bytes of heap, want at most %d", each, bytesMax)
	}

	l.restart(apply.Limits{})
	for _, p := range savepoints {
		l.is(p.end(true), apply.StatusOK)
	}

	l.is(checkpoint(ids).init(), apply.StatusOK)
	l.is(savepoints[0].end(true), apply.StatusNoProducer) // not "fenced", which Flink ignores
	l.is(savepoints[1].end(true), apply.StatusOK)
	l.is(checkpoint(0).init(), apply.StatusOK) // Flink probes ids
	l.is(savepoints[0].end(true), apply.StatusNoProducer)
}
