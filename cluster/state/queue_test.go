package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestQueueCountsAllItsGroups(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, state.Encode(&state.CreateTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true}}))
	const queue, letters = 1, 2
	l.create("dead", 1)
	record := batch.AppendRecord(nil, &batch.Record{})
	for i := range uint64(10) {
		l.want(apply.StatusOK, state.AppendPublish(nil, &producerstate.Publish{Principal: "p",
			Batches: []producerstate.PublishBatch{{Partition: queue, Sequence: i, Info: batch.Info{Count: 1},
				Records: record}}}))
	}
	needs := func(want string) {
		t.Helper()
		l.restart(apply.Limits{})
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

	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "native",
		Spec: protocol.GroupSpec{Topics: []string{"q"}, DeadLetter: "dead"}}))
	dead := func(at topic.Offset, letter groupstate.DeadLetter) groupstate.Settlement {
		return groupstate.Settlement{Op: groupstate.SettleDead, Partition: queue, Offset: at, Count: 1, Attempt: 1,
			DeadLetter: &letter}
	}
	l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "native", ID: 1, Items: []groupstate.Settlement{
		dead(1, groupstate.DeadLetter{}), dead(3,
			groupstate.DeadLetter{Target: letters, Info: batch.Info{Count: 1}, Records: record}),
		{Op: groupstate.SettleAck, Partition: queue, Count: 6},
		{Op: groupstate.SettleAck, Partition: queue, Offset: 7, Count: 2}}}))
	needs("[{1 2} {3 4} {6 7}] from 9")

	join := groupstate.SetGeneration{Group: "g", By: "p", Generation: 1,
		ProtocolType: "consumer", Protocol: "range", Members: []groupstate.KafkaMember{{ID: "m", Principal: "p",
			Protocols: []groupstate.KafkaProtocol{{Name: "range", Metadata: []byte("\x00\x00\x00\x00\x00\x01\x00\x01q")}}}}}
	l.want(apply.StatusOK, state.Encode(&join))
	needs("[] from 0")
	l.want(apply.StatusOK, commitOffsets("p", "m", 1, groupstate.CommittedOffset{Partition: queue, Offset: 8}))
	l.want(apply.StatusOK, setGeneration("g", 2))
	needs("[{1 2} {3 4} {6 7}] from 8")
	g, _ := l.m.View().KafkaGroup("g")
	if offsets, whole := l.m.View().Expired(g, 1<<45); len(offsets) > 0 || whole {
		t.Fatalf("the offsets %v of an idle group have expired", offsets)
	}

	l.want(apply.StatusOK, state.Encode(&groupstate.PurgeDead{Group: "native", ID: 1, DeadLetter: "dead",
		Items: []groupstate.Span{
			{Partition: queue, Offset: 1, Count: 1},
			{Partition: letters, Count: 1}}}))
	needs("[{6 7}] from 8")
}
