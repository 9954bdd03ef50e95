package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var errTopicExists = api.Errorf(api.TopicAlreadyExists, "the topic already exists")

// createTopics checks all topics first, and then creates the valid ones together, unless the request only asks for
// validation. Each topic has its own result.
func createTopics(_ context.Context, r *api.Request, q *kmsg.CreateTopicsRequest, a *kmsg.CreateTopicsResponse) {
	if r.ReserveEntries(resourceEntries*len(q.Topics)) != nil {
		return // The session has ended during the wait for memory.
	}

	l, table := &lookup{caller: r.Caller()}, newConfigTable(r.Caller())
	repeated := repeats(q.Topics, func(t *kmsg.CreateTopicsRequestTopic) string { return t.Topic })
	all := make([]session.NewTopic, len(q.Topics))
	errs := make([]error, len(q.Topics))
	var valid []*session.NewTopic

	for i, asked := range q.Topics {
		all[i].Name = asked.Topic
		all[i].Spec, errs[i] = newSpec(l, table, &asked)
		errs[i] = cmp.Or(repeated(&asked), errs[i])
		if errs[i] == nil && !q.ValidateOnly {
			valid = append(valid, &all[i])
		}
	}

	l.caller.CreateTopics(valid)
	for i := range all {
		t := kmsg.NewCreateTopicsResponseTopic()
		t.Topic = all[i].Name
		t.ErrorCode, t.ErrorMessage = outcome(cmp.Or[error](errs[i], all[i].Fail))
		if t.ErrorCode == 0 {
			describeNew(l.caller, all[i].Spec, &t)

			// Configs make the answer large. The limit on topics bounds those that are created, but not those that are only
			// validated.
			if !q.ValidateOnly || i < r.EntriesMax()/resourceEntries {
				t.Configs = newConfigs(table, all[i].Spec)
			}
		}
		a.Topics = append(a.Topics, t)
	}
}

func describeNew(c *session.Access, spec protocol.TopicSpec, a *kmsg.CreateTopicsResponseTopic) {
	a.NumPartitions, a.ReplicationFactor = int32(spec.Partitions), int16(placementOf(spec).atMost(nodeCount(c)))
	if t := c.Topic(topic.Name(a.Topic)); t != nil {
		a.TopicID = api.TopicID(t.Incarnation)
	}
}

func newConfigs(table configTable, spec protocol.TopicSpec) []kmsg.CreateTopicsResponseTopicConfig {
	list := make([]kmsg.CreateTopicsResponseTopicConfig, len(table))
	for i, c := range table.describe(spec) {
		list[i] = kmsg.CreateTopicsResponseTopicConfig{Name: c.Name, Value: c.Value, Source: int8(c.Source)}
	}
	return list
}

// newSpec checks a new topic and returns its settings.
func newSpec(l *lookup, table configTable, t *kmsg.CreateTopicsRequestTopic) (spec protocol.TopicSpec, _ error) {
	if _, err := l.namedLatest(t.Topic); !errors.Is(err, errUnknownTopic) {
		return spec, cmp.Or(err, errTopicExists)
	}
	if fail := l.caller.CheckReserved(topic.Name(t.Topic)); fail != nil {
		return spec, fail
	}

	spec, err := partitionsOf(l.caller, t)
	if err != nil {
		return spec, err
	}

	set := configs{}
	for _, config := range t.Configs {
		if err := table.set(set, config.Name, config.Value); err != nil {
			return spec, err
		}
	}

	if spec, err = table.write(spec, set); err != nil {
		return spec, err
	} else if fail := l.caller.CheckSettings(topic.Name(t.Topic), spec); fail != nil {
		return spec, invalidConfig(fail)
	}
	return spec, nil
}

var errPartitions = api.Errorf(api.InvalidPartitions, "a topic has 1 to %d partitions", setting.PartitionsMax)

// partitionsOf returns the settings for the partitions and replicas of a new topic.
func partitionsOf(c *session.Access, t *kmsg.CreateTopicsRequestTopic) (spec protocol.TopicSpec, _ error) {
	count := len(t.ReplicaAssignment)
	factor := int(t.ReplicationFactor)
	spec.Partitions = uint32(max(int(t.NumPartitions), count, 1))
	switch {
	case count > 0 && (t.NumPartitions != -1 || factor != -1):
		return spec, api.Errorf(api.InvalidRequest, "with an assignment, give -1 as partitions and replication factor")
	case factor == 0 || factor < -1 || factor > nodeCount(c):
		return spec, api.Errorf(api.InvalidReplicationFactor,
			"every node stores every topic, and the number of nodes is %d; ask for at most that many replicas, or -1",
			nodeCount(c))
	case t.NumPartitions == 0 || t.NumPartitions < -1 || spec.Partitions > setting.PartitionsMax:
		return spec, errPartitions
	case count == 0:
		return placement{factor: factor}.applyTo(spec)
	}

	// Each partition must be assigned exactly once, and all to the same number of replicas.
	list := make([][]int32, count)
	for _, p := range t.ReplicaAssignment {
		if uint(p.Partition) >= uint(count) || list[p.Partition] != nil || checkAssignment(c, p.Replicas) != nil ||
			len(p.Replicas) != len(t.ReplicaAssignment[0].Replicas) {
			return spec, errAssignment
		}
		list[p.Partition] = p.Replicas
	}
	return assigned(list).applyTo(spec)
}

func deleteTopics(ctx context.Context, r *api.Request, q *kmsg.DeleteTopicsRequest, a *kmsg.DeleteTopicsResponse) {
	l := &lookup{caller: r.Caller()}
	for i := range q.TopicNames { // before version 6
		q.Topics = append(q.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &q.TopicNames[i]})
	}

	repeated := repeats(q.Topics, func(t *kmsg.DeleteTopicsRequestTopic) string {
		return *cmp.Or(t.Topic, new("")) + string(t.TopicID[:])
	})
	for _, asked := range q.Topics {
		t := kmsg.DeleteTopicsResponseTopic{Topic: asked.Topic, TopicID: asked.TopicID}
		err := repeated(&asked)
		if err == nil {
			err = deleteTopic(ctx, r, l, &t)
		}
		t.ErrorCode, t.ErrorMessage = outcome(err)
		a.Topics = append(a.Topics, t)
	}
}

// deleteTopic deletes a topic by name or by id, and fills in the other one.
func deleteTopic(ctx context.Context, r *api.Request, l *lookup, a *kmsg.DeleteTopicsResponseTopic) (err error) {
	var t *topicstate.Topic
	if a.Topic == nil || a.TopicID != [16]byte{} {
		t, err = l.withID(a.TopicID)
	} else {
		t, err = l.namedLatest(*a.Topic)
	}

	if err != nil {
		return err
	}

	a.Topic, a.TopicID = new(string(t.Name)), api.TopicID(t.Incarnation)
	_, err = mux.Call[*protocol.OK](ctx, r.Session,
		&protocol.TopicDelete{Name: string(t.Name), Incarnation: uint64(t.Incarnation)})
	return err
}

func createPartitions(ctx context.Context, r *api.Request, q *kmsg.CreatePartitionsRequest,
	a *kmsg.CreatePartitionsResponse) {
	l := &lookup{caller: r.Caller()}
	repeated := repeats(q.Topics, func(t *kmsg.CreatePartitionsRequestTopic) string { return t.Topic })
	for _, asked := range q.Topics {
		change, err := addPartitionsRequest(r, l, &asked)
		err = cmp.Or(repeated(&asked), err)
		if err == nil && !q.ValidateOnly {
			_, err = mux.Call[*protocol.Topic](ctx, r.Session, change)
		}
		t := kmsg.CreatePartitionsResponseTopic{Topic: asked.Topic}
		t.ErrorCode, t.ErrorMessage = outcome(err)
		a.Topics = append(a.Topics, t)
	}
}

// addPartitionsRequest checks that a topic can get more partitions, and returns the request for it.
func addPartitionsRequest(r *api.Request, l *lookup, asked *kmsg.CreatePartitionsRequestTopic) (*protocol.TopicAlter,
	error) {
	t, err := l.namedLatest(asked.Topic)
	if err != nil {
		return nil, err
	}

	spec := t.Spec
	more := int(asked.Count) - len(t.Partitions)
	spec.Partitions = uint32(asked.Count)
	switch wrong := setting.CheckPartitions(t.Name, t.Spec.Partitions, &spec); {
	case more <= 0:
		return nil, api.Errorf(api.InvalidPartitions,
			"the topic has %d partitions; ask for more than that, because partitions can only be added", len(t.Partitions))
	case asked.Count > setting.PartitionsMax:
		return nil, errPartitions
	case wrong != nil:
		// Spring and MirrorMaker take INVALID_PARTITIONS to mean that another instance has added them, and hide it.
		return nil, api.Errorf(api.PolicyViolation, "%v", wrong)
	case len(asked.Assignment) == 0:
		return alteration(asked.Topic, t.Spec, spec), nil
	case len(asked.Assignment) != more:
		return nil, errAssignment
	}

	// The client assigns only the new partitions, but the placement covers all, so start from the existing ones.
	list := placementOf(spec).list(len(t.Partitions), replicasOf(l.caller, r.Leader().ID))
	for _, p := range asked.Assignment {
		list = append(list, p.Replicas)
		if checkAssignment(l.caller, p.Replicas) != nil || len(p.Replicas) != len(list[0]) {
			return nil, errAssignment
		}
	}

	spec, err = assigned(list).applyTo(spec)
	return alteration(asked.Topic, t.Spec, spec), err
}
