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
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// transactional is a producer. It uses KIP-890 unless keepsEpoch is set.
type transactional struct {
	*log
	state.TransactionRef
	keepsEpoch bool
	sequences  map[topic.PartitionID]uint64
}

func (l *log) transactional(principal string, id topic.Name) *transactional {
	return &transactional{log: l,
		TransactionRef: state.TransactionRef{ID: id, By: state.Certificate{Principal: principal}}}
}

func (t *transactional) learn(cmd []byte) state.Status {
	r := t.apply(cmd)[0]
	if r.Status == state.StatusOK && r.Transaction.ProducerEpoch != t.ProducerEpoch {
		t.ProducerEpoch, t.sequences = r.Transaction.ProducerEpoch, map[topic.PartitionID]uint64{}
	}
	return r.Status
}

func (t *transactional) init() state.Status {
	return t.learn(state.Encode(&state.InitTransactions{TransactionRef: t.TransactionRef, NewProducer: int64(t.n + 1)}))
}

func (t *transactional) end(commit bool) state.Status {
	return t.learn(state.Encode(&state.EndTransaction{TransactionRef: t.TransactionRef, Commit: commit,
		NewEpoch: !t.keepsEpoch, NewProducer: int64(t.n + 1)}))
}

func (t *transactional) produceCommand(id topic.PartitionID) []byte {
	records, info := blob(2, "x")
	return state.AppendProduce(nil, &state.Produce{Oldest: true, Transaction: &t.TransactionRef, Adds: true,
		Publish: state.Publish{Principal: t.By.Principal, Producer: state.KafkaProducer(t.Producer, true),
			Batches: []state.PublishBatch{{Partition: id, Epoch: uint64(t.Epoch), Sequence: t.sequences[id], Info: info,
				Records: records}}}})
}

// produce writes two records.
func (t *transactional) produce(id topic.PartitionID) state.Status {
	status := t.apply(t.produceCommand(id))[0].Status
	if status == state.StatusOK {
		t.sequences[id] += 2
	}
	return status
}

func (t *transactional) stage(id topic.PartitionID, offset topic.Offset) state.Status {
	return t.apply(state.Encode(&state.StageOffsets{TransactionRef: t.TransactionRef, Adds: true,
		Commit: state.CommitOffsets{Group: "g",
			Offsets: []state.CommittedOffset{{Partition: id, Offset: offset}}}}))[0].Status
}

// restart continues with a machine that was restored from a checkpoint.
func (l *log) restart(limits state.Limits) {
	restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
	if err != nil || restored.Digest() != l.m.Digest() {
		l.t.Fatalf("the restored machine differs: %v", err)
	}
	l.m.Adopt(restored)
}

func (l *log) is(got, want state.Status) {
	l.t.Helper()
	if got != want {
		l.t.Fatalf("got %v, want %v", got, want)
	}
}

func transactionCommands() [][]byte {
	p := new(log).transactional("p", "id")
	p.Producer = 5
	return [][]byte{p.produceCommand(1),
		state.Encode(&state.InitTransactions{TransactionRef: p.TransactionRef, NewProducer: 5}),
		state.Encode(&state.AddToTransaction{TransactionRef: p.TransactionRef, Partitions: []topic.PartitionID{1},
			Group: "g"}),
		state.Encode(&state.StageOffsets{TransactionRef: p.TransactionRef, Commit: state.CommitOffsets{Group: "g",
			Offsets: []state.CommittedOffset{{Partition: 1}}}}),
		state.Encode(&state.EndTransaction{TransactionRef: p.TransactionRef, NewProducer: 6}),
		state.Encode(&state.AbortTransaction{ID: "id", Principal: "p", Index: 3, NewProducer: 7})}
}

// TestCommittedAgainstAModel interleaves producers, and compares what a reader gets with what was committed.
func TestCommittedAgainstAModel(t *testing.T) {
	suite.Need(t, suite.Check)
	rapid.Check(t, func(rt *rapid.T) {
		l := newLog(t, state.Limits{})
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
				l.apply(state.Encode(&state.Trim{Offsets: []state.LowOffset{{Partition: id,
					Low: rapid.SampledFrom([]topic.Offset{next / 4, next / 2}).Draw(rt, "low")}}}),
					state.Encode(&state.RotateSegment{Segment: l.m.View().Segment()}))
			case 1: // somebody else uses the producer's id
				records, info := blob(1, "x")
				l.apply(state.AppendPlainPublish(nil, &state.PlainPublish{Publish: state.Publish{Principal: "z",
					Producer: state.KafkaProducer(p.Producer, true),
					Batches:  []state.PublishBatch{{Partition: id, Info: info, Records: records}}}}))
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
				l.is(p.produce(id), state.StatusOK)
				open[p] = append(open[p], next, next+1)
			}

			for _, a := range l.e.Appends {
				stored = append(stored, a.Raw...)
			}

			if rapid.Bool().Draw(rt, "restart") {
				l.restart(state.Limits{})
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
	limits := state.Limits{Transactions: 32, TransactionalIDs: 32, TransactionBytes: 2 * 16 * 128}
	l := newLog(t, limits)
	id := l.create("a", 1)[0]
	idle := l.transactional("x", "idle")
	idle.init()
	var open []*transactional
	for i := range 16 {
		open = append(open, l.transactional("x", topic.Name(fmt.Sprint(i))))
		l.is(open[i].init()|open[i].produce(id), state.StatusOK)
	}
	l.restart(limits)
	if r := l.apply(idle.produceCommand(id))[0]; r.Limit != state.LimitTransactions {
		t.Errorf("one transaction too many: got %+v", r)
	}
	other := l.transactional("y", "0")
	l.is(other.init()|other.produce(id)|other.end(true), state.StatusOK)

	p := open[0]
	for _, p := range open {
		l.is(p.end(false), state.StatusOK)
	}
	l.restart(limits)
	l.is(p.produce(id), state.StatusLimit)
	l.apply(state.Encode(&state.Trim{Offsets: []state.LowOffset{{Partition: id, Low: 1 << 20}}}),
		state.Encode(&state.RotateSegment{Segment: 1}))
	for range 100 { // adjacent ones take no more room
		l.is(p.produce(id)|p.end(false), state.StatusOK)
	}

	l.is(p.produce(id), state.StatusOK)
	l.at += (state.TransactionalIDTTL + time.Second).Milliseconds()
	l.apply(state.Encode(&state.RotateSegment{Segment: 2}))
	if n, _, _ := l.m.View().TransactionCounts(); n != 1 {
		t.Errorf("%d ids are left; only the open one should be", n)
	}
}

func TestOldestIdleIDMakesRoom(t *testing.T) {
	limits := state.Limits{TransactionalIDs: 32}
	l := newLog(t, limits)
	part := l.create("a", 1)[0]
	forgets := func(who string, id int, want string) {
		t.Helper()
		r := l.apply(state.Encode(&state.InitTransactions{NewProducer: 1,
			TransactionRef: l.transactional(who, topic.Name(fmt.Sprint(id))).TransactionRef}))[0]
		var got string
		if r.Forgotten != nil {
			got = r.Forgotten.Owner.Principal + string(r.Forgotten.ID)
		}
		if r.Status != state.StatusOK || got != want {
			t.Fatalf("id %d of %s: %v, and %q is forgotten; want %q", id, who, r.Status, got, want)
		}
	}

	open := l.transactional("x", "open")
	l.is(open.init()|open.produce(part), state.StatusOK)
	for id := 16; id > 0; id-- {
		forgets("y", id, "")
		forgets("x", id, "")
	}

	forgets("x", 16, "") // it is the newest now
	l.restart(limits)
	forgets("x", 17, "x15")
	forgets("z", 1, "x14")
	forgets("z", 2, "y16")
	l.is(open.end(true), state.StatusOK)
}

// A producer whose sequences were forgotten could commit a repeat, or a transaction with a gap.
func TestForgottenSequencesEndATransaction(t *testing.T) {
	l := newLog(t, state.Limits{PrincipalProducers: 1})
	id := l.create("a", 1)[0]
	p := l.transactional("x", "1")
	p.keepsEpoch = true
	l.is(p.init(), state.StatusOK)
	first := p.produceCommand(id)
	l.is(p.produce(id), state.StatusOK)
	l.is(l.apply(first)[0].Status, state.StatusDuplicate)
	l.apply(publish(id, "x", 1, 0, 0, 1))
	l.is(l.apply(first)[0].Status, state.StatusConflict)
	l.is(p.produce(id), state.StatusConflict)
	l.restart(state.Limits{PrincipalProducers: 1})
	l.is(p.end(true), state.StatusNoTransaction)
	l.is(p.end(false), state.StatusOK)
	l.is(p.produce(id)|p.end(true), state.StatusOK) // between transactions it goes on, as on Kafka
}

func TestEpochsRunOut(t *testing.T) {
	l := newLog(t, state.Limits{})
	id := l.create("a", 1)[0]
	p := l.transactional("x", "1")
	for p.init(); p.Epoch < 1<<15-2; {
		l.is(p.end(false), state.StatusOK)
	}

	l.is(p.produce(id), state.StatusOK)
	lost := *p
	l.is(p.end(true)|lost.end(true), state.StatusOK)
	if p.Epoch != 0 || p.Producer == 2 || lost.ProducerEpoch != p.ProducerEpoch {
		t.Errorf("the producer is %v, and after a repeat %v", p.ProducerEpoch, lost.ProducerEpoch)
	}
	l.is(p.produce(id), state.StatusOK)
}

func TestStagedOffsets(t *testing.T) {
	l := newLog(t, state.Limits{})
	a, b := l.create("a", 1)[0], l.create("b", 1)[0]
	p := l.transactional("x", "1")
	want := func(offset topic.Offset) {
		t.Helper()
		g, _ := l.m.View().KafkaGroup("g")
		if o, ok := g.Offset(a); !ok || o.Offset != offset || g.Unstable(a) || g.Unstable(b) {
			t.Fatalf("the offset is %v, want %d", o, offset)
		}
		l.restart(state.Limits{})
	}
	l.is(p.init()|p.stage(a, 1)|p.stage(b, 1)|p.produce(b), state.StatusOK)
	l.at += 2 * state.KafkaEmptyGroupTTL.Milliseconds()
	l.apply(deleteKafkaGroup("g", true), state.Encode(&state.DeleteTopic{Name: "b"}))
	l.restart(state.Limits{})
	l.is(p.end(true), state.StatusOK)
	want(1)

	l.is(p.stage(a, 2), state.StatusOK)
	l.at++
	l.apply(commitOffsets("ops", "", 0, state.CommittedOffset{Partition: a, Offset: 9}))
	l.is(p.end(true), state.StatusOK)
	want(9)
}

func TestOffsetIsUnstableUntilEachTransactionHasEnded(t *testing.T) {
	l := newLog(t, state.Limits{})
	a := l.create("a", 1)[0]
	producers := []*transactional{l.transactional("x", "1"), l.transactional("x", "2"), l.transactional("y", "1")}
	for i, p := range producers {
		l.is(p.init()|p.stage(a, 9)|p.stage(a, topic.Offset(i)), state.StatusOK)
	}

	for n, i := range []int{1, 2, 0} {
		l.restart(state.Limits{})
		l.is(producers[i].end(i == 1), state.StatusOK)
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
	l := newLog(t, state.Limits{})
	l.apply(state.Encode(&state.SetMemory{Node: "n1", Bytes: 1 << 30}))
	part := l.create("a", 1)[0]
	checkpoint := func(n int) *transactional {
		return l.transactional(flink, topic.Name(fmt.Sprint("orders-to-warehouse-sink-0-", n)))
	}
	var savepoints []transactional

	for n, keepsEpoch := range []bool{true, false} {
		p := checkpoint(n)
		p.keepsEpoch = keepsEpoch
		l.is(p.init()|p.produce(part), state.StatusOK)
		savepoints = append(savepoints, *p)
		l.is(p.end(true), state.StatusOK)
	}

	heap := func() int {
		var s runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&s)
		return int(s.HeapAlloc)
	}

	before := heap()
	for n := len(savepoints); n < ids; n++ {
		l.is(checkpoint(n).init(), state.StatusOK)
	}

	each := (heap() - before) / ids
	t.Logf("an id takes %d bytes of heap", each)
	if each > bytesMax {
		t.Errorf("an id takes %d bytes of heap, want at most %d", each, bytesMax)
	}

	l.restart(state.Limits{})
	for _, p := range savepoints {
		l.is(p.end(true), state.StatusOK)
	}

	l.is(checkpoint(ids).init(), state.StatusOK)
	l.is(savepoints[0].end(true), state.StatusNoProducer) // not "fenced", which Flink ignores
	l.is(savepoints[1].end(true), state.StatusOK)
	l.is(checkpoint(0).init(), state.StatusOK) // Flink probes ids
	l.is(savepoints[0].end(true), state.StatusNoProducer)
}
