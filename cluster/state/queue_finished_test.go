package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// finishedQueue is the queue "q" with ten jobs, and the group "first".
type finishedQueue struct {
	*log
	rights groupstate.QueueRights
}

func newFinishedQueue(t *testing.T, version format.ClusterVersion) finishedQueue {
	q := finishedQueue{log: newLog(t, apply.Limits{})}
	q.want(apply.StatusOK, state.Encode(&state.FinalizeUpgrade{Version: version}))
	incarnation := q.apply(createQueue)[0].Incarnation
	q.want(apply.StatusOK, state.Encode(&groupstate.ReviewQueue{Queue: "q", Seen: q.m.View().Applied()}))
	q.rights.Seen = q.m.View().Applied()
	q.rights.Queues = []groupstate.QueueRight{{Queue: incarnation, Consumes: true}}

	q.want(apply.StatusOK, q.creation("first"))
	q.want(apply.StatusOK, publish(1, "p", 1, 0, 0, 10))
	return q
}

var acknowledgeSome = state.Encode(&groupstate.Settle{Group: "first", ID: 1, Items: []groupstate.Settlement{
	{Op: groupstate.SettleAck, Partition: 1, Offset: 1, Count: 3},
	{Op: groupstate.SettleAck, Partition: 1, Offset: 6, Count: 2}}})

func (q finishedQueue) creation(name topic.Name) []byte {
	return state.Encode(&groupstate.CreateAttachedGroup{Rights: q.rights,
		Name: name, Spec: groupSpec("q"), Start: groupstate.StartAtEarliest})
}

func TestNewGroupSeesTheAcknowledgementsOfItsOwnEntry(t *testing.T) {
	for version, want := range map[format.ClusterVersion]uint64{3: 10, 4: 5} {
		q := newFinishedQueue(t, version)
		q.apply(acknowledgeSome, q.creation("second"))
		q.restart(apply.Limits{})

		cursor, _ := q.m.View().Cursor(2, 1)
		if got := cursor.Pending(10); got != want {
			t.Errorf("at cluster version %d, the new group has %d jobs, want %d", version, got, want)
		}
	}
}

func TestQueueStoresFinishedJobsUntilTheyAreDeleted(t *testing.T) {
	q := newFinishedQueue(t, 4)

	for _, step := range []struct {
		cmd  []byte
		want string
	}{
		{acknowledgeSome, "[]"},
		{state.Encode(&groupstate.DeleteGroup{Name: "first"}), "[{1 4} {6 8}]"},
		{state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: 1, Low: 2}}}), "[{2 4} {6 8}]"},
		{state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: 1, Low: 4}}}), "[{6 8}]"},
		{state.Encode(&state.AlterTopic{Name: "q", Reset: []string{"queue"}}), "[]"},
	} {
		q.want(apply.StatusOK, step.cmd)
		kept := usageTexts(q.m)[apply.LimitGroupBytes]
		q.restart(apply.Limits{})

		if got := fmt.Sprint(q.m.View().FinishedForKafka(1)); got != step.want {
			t.Errorf("the queue stores the finished jobs %s, want %s", got, step.want)
		}
		if restored := usageTexts(q.m)[apply.LimitGroupBytes]; restored != kept {
			t.Errorf("with the finished jobs %s, a replica counts %s, but %s after a restart", step.want, kept, restored)
		}
	}
}
