package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestQueueCountsAllItsGroups(t *testing.T) {
	l := newLog(t, state.Limits{})
	l.want(state.StatusOK, state.Encode(&state.CreateTopic{Name: "q", Spec: state.Spec{Queue: true}}))
	const queue, letters = 1, 2
	l.create("dead", 1)
	record := batch.AppendRecord(nil, &batch.Record{})
	for i := range uint64(10) {
		l.want(state.StatusOK, state.AppendPublish(nil, &state.Publish{Principal: "p",
			Batches: []state.PublishBatch{{Partition: queue, Sequence: i, Info: batch.Info{Count: 1}, Records: record}}}))
	}
	needs := func(want string) {
		t.Helper()
		l.restart(state.Limits{})
		got := "all"
		for _, q := range l.m.View().Queues() {
			list := q.Needed(queue)
			got = fmt.Sprint(list[:len(list)-1], " from ", list[len(list)-1].From)
		}
		if got != want {
			t.Fatalf("the queue needs %s, want %s", got, want)
		}
	}
	needs("all")

	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "native",
		Spec: state.GroupSpec{Topics: []string{"q"}, DeadLetter: "dead"}}))
	dead := func(at topic.Offset, letter state.DeadLetter) state.Settlement {
		return state.Settlement{Op: state.SettleDead, Partition: queue, Offset: at, Count: 1, Attempt: 1, DeadLetter: &letter}
	}
	l.want(state.StatusOK, state.Encode(&state.Settle{Group: "native", ID: 1, Items: []state.Settlement{
		dead(1, state.DeadLetter{}), dead(3, state.DeadLetter{Target: letters, Info: batch.Info{Count: 1}, Records: record}),
		{Op: state.SettleAck, Partition: queue, Count: 6}, {Op: state.SettleAck, Partition: queue, Offset: 7, Count: 2}}}))
	needs("[{1 2} {3 4} {6 7}] from 9")

	join := state.SetGeneration{Group: "g", By: "p", KafkaGeneration: state.KafkaGeneration{Generation: 1,
		ProtocolType: "consumer", Protocol: "range", Members: []state.KafkaMember{{ID: "m", Principal: "p",
			Protocols: []state.KafkaProtocol{{Name: "range", Metadata: []byte("\x00\x00\x00\x00\x00\x01\x00\x01q")}}}}}}
	l.want(state.StatusOK, state.Encode(&join))
	needs("[] from 0")
	l.want(state.StatusOK, commitOffsets("p", "m", 1, state.CommittedOffset{Partition: queue, Offset: 8}))
	l.want(state.StatusOK, setGeneration("g", 2))
	needs("[{1 2} {3 4} {6 7}] from 8")
	g, _ := l.m.View().KafkaGroup("g")
	if offsets, whole := l.m.View().Expired(g, 1<<45); len(offsets) > 0 || whole {
		t.Fatalf("the offsets %v of an idle group have expired", offsets)
	}

	l.want(state.StatusOK, state.Encode(&state.PurgeDead{Group: "native", ID: 1, DeadLetter: "dead", Items: []state.Span{
		{Position: state.Position{Partition: queue, Offset: 1}, Count: 1},
		{Position: state.Position{Partition: letters}, Count: 1}}}))
	needs("[{6 7}] from 8")
}
