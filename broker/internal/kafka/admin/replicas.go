package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Every node stores every partition, and the raft leader is its preferred leader. So there is never anything to move or
// to elect, and the requests in this file say so.

var (
	errNoElection = api.Errorf(api.ElectionNotNeeded, "the raft leader leads every partition")
	errNotMoving  = api.Errorf(api.NoReassignmentInProgress, "partitions never move")
	errCannotMove = api.Errorf(api.InvalidReplicaAssignment, "every node stores every partition, and the raft leader "+
		"is the first replica; to change that, use `waxwing cluster`")
	errAssignment = api.Errorf(api.InvalidReplicaAssignment,
		"assign each new partition once, to brokers that exist; or assign none, because every node stores all of them")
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

// firstOutcome is outcome with a message only for the first partition, so that four bytes cannot ask for a thousand.
func firstOutcome(position int, err error) (int16, *string) {
	if position > 0 {
		return codeOf(err), nil
	}
	return outcome(err)
}

func listReassignments(context.Context, *api.Request, *kmsg.ListPartitionReassignmentsRequest,
	*kmsg.ListPartitionReassignmentsResponse) {
}

// reassign accepts only the replicas that a partition has.
func reassign(_ context.Context, r *api.Request, q *kmsg.AlterPartitionAssignmentsRequest,
	a *kmsg.AlterPartitionAssignmentsResponse) {
	l := &lookup{caller: r.Caller()}
	replicas := replicasOf(l.caller, r.Leader().ID)
	for _, asked := range q.Topics {
		t, missing := l.managed(asked.Topic)
		answers := make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			err := checkPartition(t, missing, p.Partition)
			if p.Replicas == nil {
				err = cmp.Or(err, errNotMoving)
			} else if !slices.Equal(p.Replicas, replicas) {
				err = cmp.Or(err, errCannotMove)
			}
			answers[i].Partition = p.Partition
			answers[i].ErrorCode, answers[i].ErrorMessage = firstOutcome(i, err)
		}
		a.Topics = append(a.Topics, kmsg.AlterPartitionAssignmentsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}

// replicasOf returns the replicas of every partition. The leader is the first, which Kafka calls the preferred one.
func replicasOf(c *session.Access, leader int32) (list []int32) {
	for b := range c.KafkaBrokers {
		list = append(list, b.Number)
	}
	first := max(slices.Index(list, leader), 0)
	return slices.Concat(list[first:], list[:first])
}

// checkAssignment checks the replicas that a client wants for a new partition. It gets them, and all others.
func checkAssignment(c *session.Access, asked []int32) error {
	known := slices.DeleteFunc(replicasOf(c, -1), func(id int32) bool { return !slices.Contains(asked, id) })
	if len(asked) == 0 || len(known) != len(asked) {
		return errAssignment
	}
	return nil
}
