package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func kafkaPublish(id topic.PartitionID, who string, producer int64, sequence uint64) *producerstate.Publish {
	records, info := blob(1, "")
	return &producerstate.Publish{Principal: who, Producer: txnstate.KafkaProducer(producer, false),
		Batches: []producerstate.PublishBatch{{Partition: id, Sequence: sequence, Info: info, Records: records}}}
}

func kafkaBatch(id topic.PartitionID, who string, producer int64, sequence uint64) []byte {
	return state.AppendProduce(nil, &producerstate.Produce{Oldest: true,
		Publish: *kafkaPublish(id, who, producer, sequence)})
}

func TestManyKafkaProducersFitASmallNode(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "c"}), state.Encode(&state.FinalizeUpgrade{Version: 2}),
		state.Encode(&memberstate.SetMemory{Node: "n1", Bytes: 1 << 30}))
	parts := l.create("t", 500)

	for _, want := range []apply.Status{apply.StatusOK, apply.StatusDuplicate} {
		for producer := range int64(64) {
			var cmds [][]byte
			for _, id := range parts {
				cmds = append(cmds, kafkaBatch(id, "p", producer, 0))
			}

			for _, r := range l.apply(cmds...) {
				if r.Status != want {
					t.Fatalf("producer %d got %s, want %s", producer, r.Status, want)
				}
			}
		}
	}
}

func TestRecentKafkaWindowsAreKept(t *testing.T) {
	limits := apply.Limits{Partitions: 10, Windows: 10, Producers: 2, Batches: 1}
	l := newLog(t, limits)
	l.apply(state.Encode(&state.Init{ClusterID: "c"}))
	id := l.create("t", 1)[0]

	// Each command must have the same effect on a machine that was just restored.
	expect := func(cmd []byte, want apply.Status) {
		t.Helper()

		restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
		if err != nil {
			t.Fatal(err)
		}
		twin := &log{t: t, m: restored, at: l.at, n: l.n}
		twin.apply(cmd)

		if r := l.apply(cmd)[0]; r.Status != want {
			t.Fatalf("got %s %q, want %s", r.Status, r.Text, want)
		}
		if restored.Digest() != l.m.Digest() {
			t.Fatal("the restored machine differs")
		}
	}

	expect(kafkaBatch(id, "big", 4, 0), apply.StatusOK)
	expect(state.Encode(&state.FinalizeUpgrade{Version: 2}), apply.StatusOK)
	for producer := range int64(4) {
		expect(kafkaBatch(id, "big", producer, 0), apply.StatusOK)
	}

	// Only the identity above its share is refused, and nobody pushes its windows out.
	expect(kafkaBatch(id, "big", 5, 0), apply.StatusLimit)
	expect(kafkaBatch(id, "small", 1, 0), apply.StatusOK)
	for producer := range byte(4) {
		expect(publish(id, "big", producer+1, 0, 0, 1), apply.StatusOK)
	}
	expect(state.AppendPublish(nil, kafkaPublish(id, "big", 6, 0)), apply.StatusInvalid)
	expect(kafkaBatch(id, "big", 4, 0), apply.StatusDuplicate)

	l.at += 5 * 60_000
	expect(kafkaBatch(id, "big", 5, 0), apply.StatusLimit)
	for sequence := range uint64(5) {
		expect(kafkaBatch(id, "big", 0, sequence+1), apply.StatusOK)
	}

	// Old windows make room. The one that was written again still knows five batches.
	l.at++
	for producer := range int64(4) {
		expect(kafkaBatch(id, "big", producer+5, 0), apply.StatusOK)
	}
	expect(kafkaBatch(id, "big", 9, 0), apply.StatusLimit)
	expect(kafkaBatch(id, "big", 0, 1), apply.StatusDuplicate)

	expect(state.Encode(&state.DeleteTopic{Name: "t"}), apply.StatusOK)
	id = l.create("u", 1)[0]
	for producer := range int64(5) {
		expect(kafkaBatch(id, "big", producer+10, 0), apply.StatusOK)
	}
}
