package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var errTopicExists = api.Errorf(api.TopicAlreadyExists, "the topic already exists")

func createTopics(ctx context.Context, r *api.Request, q *kmsg.CreateTopicsRequest, a *kmsg.CreateTopicsResponse) {
	l := &lookup{caller: r.Caller()}
	for _, asked := range q.Topics {
		t := kmsg.NewCreateTopicsResponseTopic()
		spec, err := newSpec(l, &asked)
		if err == nil && !q.ValidateOnly {
			t.TopicID, err = createTopic(ctx, r, asked.Topic, spec)
		}
		if err == nil {
			t.NumPartitions, t.ReplicationFactor = int32(spec.Partitions), int16(nodeCount(l.caller))
		}
		t.Topic = asked.Topic
		t.ErrorCode, t.ErrorMessage = outcome(err)
		a.Topics = append(a.Topics, t)
	}
}

// newSpec checks a new topic and returns its settings. Every node stores every partition, so an assignment of replicas
// only tells the number of partitions.
func newSpec(l *lookup, t *kmsg.CreateTopicsRequestTopic) (spec protocol.TopicSpec, _ error) {
	if _, err := l.managed(t.Topic); !errors.Is(err, errUnknownTopic) {
		return spec, cmp.Or(err, errTopicExists)
	}
	if t.NumPartitions == 0 || t.NumPartitions < -1 {
		return spec, api.Errorf(api.InvalidPartitions, "a topic needs at least 1 partition")
	}
	if n, nodes := int(t.ReplicationFactor), nodeCount(l.caller); n == 0 || n < -1 || n > nodes {
		return spec, api.Errorf(api.InvalidReplicationFactor,
			"every node stores every topic, and this cluster has %d; ask for at most that many replicas, or -1", nodes)
	}
	c := change{spec: protocol.TopicSpec{Partitions: uint32(max(int(t.NumPartitions), len(t.ReplicaAssignment), 1))}}
	for _, config := range t.Configs {
		if err := c.set(config.Name, config.Value); err != nil {
			return spec, err
		}
	}
	err := c.complete()
	return c.spec, err
}

func createTopic(ctx context.Context, r *api.Request, name string, spec protocol.TopicSpec) (id [16]byte, _ error) {
	t, err := mux.Call[*protocol.Topic](ctx, r.Session, &protocol.TopicCreate{Name: name, Spec: spec})
	if err != nil || !t.Created {
		return id, cmp.Or(err, errTopicExists)
	}
	return api.TopicID(topic.Incarnation(t.Info.Incarnation)), nil
}

func deleteTopics(ctx context.Context, r *api.Request, q *kmsg.DeleteTopicsRequest, a *kmsg.DeleteTopicsResponse) {
	l := &lookup{caller: r.Caller()}
	for i := range q.TopicNames { // before version 6
		q.Topics = append(q.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &q.TopicNames[i]})
	}
	for _, asked := range q.Topics {
		t := kmsg.DeleteTopicsResponseTopic{Topic: asked.Topic, TopicID: asked.TopicID}
		t.ErrorCode, t.ErrorMessage = outcome(deleteTopic(ctx, r, l, &t))
		a.Topics = append(a.Topics, t)
	}
}

// deleteTopic deletes a topic by name or by id, and fills in the other one.
func deleteTopic(ctx context.Context, r *api.Request, l *lookup, a *kmsg.DeleteTopicsResponseTopic) (err error) {
	var t *state.Topic
	if a.Topic == nil || a.TopicID != [16]byte{} {
		t, err = l.withID(a.TopicID)
	} else {
		t, err = l.managed(*a.Topic)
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
	for _, asked := range q.Topics {
		err := checkGrowth(l, asked.Topic, int(asked.Count))
		if err == nil && !q.ValidateOnly {
			_, err = mux.Call[*protocol.Topic](ctx, r.Session, &protocol.TopicAlter{Name: asked.Topic,
				Spec: protocol.TopicSpec{Partitions: uint32(asked.Count)}})
		}
		t := kmsg.CreatePartitionsResponseTopic{Topic: asked.Topic}
		t.ErrorCode, t.ErrorMessage = outcome(err)
		a.Topics = append(a.Topics, t)
	}
}

func checkGrowth(l *lookup, name string, count int) error {
	t, err := l.managed(name)
	if err == nil && count <= len(t.Partitions) {
		return api.Errorf(api.InvalidPartitions, "the topic has %d partitions; ask for more", len(t.Partitions))
	}
	return err
}
