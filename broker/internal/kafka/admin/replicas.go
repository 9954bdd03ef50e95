package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Every node stores every partition, and serves it. So there is never anything to move or to elect: a reassignment
// only changes which nodes are named.

var (
	errNoElection = api.Errorf(api.ElectionNotNeeded, "the first replica that is in sync leads")
	errNotMoving  = api.Errorf(api.NoReassignmentInProgress, "partitions never move")
	errAssignment = api.Errorf(api.InvalidReplicaAssignment,
		"assign each partition once, to equally many brokers that exist; or assign none: every node stores all of them")
)

func electLeaders(_ context.Context, r *api.Request, q *kmsg.ElectLeadersRequest, a *kmsg.ElectLeadersResponse) {
	l := &lookup{caller: r.Caller()}
	for _, asked := range q.Topics {
		t, err := l.named(asked.Topic)
		answers := make([]kmsg.ElectLeadersResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answers[i].Partition = p
			answers[i].ErrorCode, answers[i].ErrorMessage = firstOutcome(i, cmp.Or(checkPartition(t, err, p), errNoElection))
		}
		a.Topics = append(a.Topics, kmsg.ElectLeadersResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}

// firstOutcome is like outcome, but gives a message only to the first partition. Otherwise each four bytes of a request
// could cause a thousand bytes of answer.
func firstOutcome(position int, err error) (int16, *string) {
	if position > 0 {
		return codeOf(err), nil
	}
	return outcome(err)
}

func listReassignments(context.Context, *api.Request, *kmsg.ListPartitionReassignmentsRequest,
	*kmsg.ListPartitionReassignmentsResponse) {
}

// reassign changes which nodes are named as the replicas of partitions. No data moves, so the reassignment is complete
// when it is answered.
func reassign(ctx context.Context, r *api.Request, q *kmsg.AlterPartitionAssignmentsRequest,
	a *kmsg.AlterPartitionAssignmentsResponse) {
	l := &lookup{caller: r.Caller()}
	repeated := repeats(q.Topics, func(t *kmsg.AlterPartitionAssignmentsRequestTopic) string { return t.Topic })
	for _, asked := range q.Topics {
		t, topicErr := l.namedLatest(asked.Topic)
		topicErr = cmp.Or(topicErr, repeated(&asked))
		errs := make([]error, len(asked.Partitions))
		changes := map[int32][]int32{}
		for i, p := range asked.Partitions {
			errs[i] = checkPartition(t, topicErr, p.Partition)
			if p.Replicas == nil { // This asks to cancel a reassignment.
				errs[i] = cmp.Or(errs[i], errNotMoving)
			} else {
				errs[i] = cmp.Or(errs[i], checkAssignment(l.caller, p.Replicas))
				if errs[i] == nil {
					changes[p.Partition] = p.Replicas
				}
			}
		}

		// The placement is one setting of the topic, so all valid changes are stored together.
		var storeErr error
		if len(changes) > 0 {
			storeErr = place(ctx, r, t, changes)
		}

		answers := make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answers[i].Partition = p.Partition
			answers[i].ErrorCode, answers[i].ErrorMessage = firstOutcome(i, cmp.Or(errs[i], storeErr))
		}
		a.Topics = append(a.Topics, kmsg.AlterPartitionAssignmentsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}

	l.caller.AwaitReassignmentEpoch()
}

// place stores other replicas for some partitions of a topic.
func place(ctx context.Context, r *api.Request, t *topicstate.Topic, changes map[int32][]int32) error {
	list := placementOf(t.Spec).list(len(t.Partitions), replicasOf(r.Caller(), r.Leader().ID))
	same := true
	for partition, replicas := range changes {
		same = same && slices.Equal(list[partition], replicas)
		list[partition] = replicas
	}

	spec, err := assigned(list).applyTo(t.Spec)
	if err == nil && !same {
		_, err = mux.Call[*protocol.Topic](ctx, r.Session, alteration(string(t.Name), t.Spec, spec))
	}
	return err
}

// replicasOf returns all nodes as replicas. The leader is the first, which Kafka calls the preferred one. One node of
// each further zone follows, so that a replication factor covers as many zones as it can, as on Kafka.
func replicasOf(c *session.Access, leader int32) []int32 {
	var brokers []memberstate.KafkaBroker
	first := 0
	for b := range c.KafkaBrokers {
		if b.Number == leader {
			first = len(brokers)
		}
		brokers = append(brokers, b)
	}

	var covering, others []int32
	covered := map[string]bool{"": true}
	for i, b := range slices.Concat(brokers[first:], brokers[:first]) {
		zone := c.ReadStatus(b.Node).Zone
		if i == 0 || !covered[zone] {
			covering = append(covering, b.Number)
		} else {
			others = append(others, b.Number)
		}
		covered[zone] = true
	}

	return append(covering, others...)
}

// checkAssignment checks the replicas that a client wants for a partition.
func checkAssignment(c *session.Access, asked []int32) error {
	known := slices.DeleteFunc(replicasOf(c, -1), func(id int32) bool { return !slices.Contains(asked, id) })
	if len(asked) == 0 || len(asked) > replicasMax || len(known) != len(asked) {
		return errAssignment
	}
	return nil
}
