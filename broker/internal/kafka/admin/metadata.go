package admin

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// found is a topic that a request names, or why there is none.
type found struct {
	asked *kmsg.MetadataRequestTopic
	topic *topicstate.Topic
	err   error
}

// metadata describes brokers and topics. It first catches up with the leader, so that a topic that was created on one
// node is found on the next. If that fails, the node answers from the state that it has. A named topic that is missing
// is created, if the request and the policy allow that.
func metadata(ctx context.Context, r *api.Request, q *kmsg.MetadataRequest, a *kmsg.MetadataResponse) {
	l := &lookup{caller: r.Caller()}
	if l.catchUp() == nil {
		l.caller.AwaitElectionEpoch()
	} else if err := r.RequireLeader(); err != nil { // Without any leader, this node would name itself.
		r.Session.End(apierror.As(err))
		return
	}

	list := findAsked(ctx, r, l, q)

	// A null list asks for all topics. Version 0 has no null, and uses the empty list for that.
	all := q.Topics == nil || q.Version == 0 && len(q.Topics) == 0

	// The answer has an entry for each partition. Its memory is reserved before it is built.
	entries := 0
	for _, f := range list {
		if f.topic != nil {
			entries += len(f.topic.Partitions)
		}
	}

	if all {
		entries = l.entries()
	}
	if r.ReserveEntries(entries) != nil {
		return
	}

	if all {
		for t := range l.caller.Topics {
			list = append(list, found{topic: t})
		}
	}

	a.ClusterID = new(r.Caller().ClusterID())
	partitions := NewPartitions(r)
	a.ControllerID = partitions.all.Leader
	for _, b := range partitions.brokers {
		a.Brokers = append(a.Brokers, kmsg.MetadataResponseBroker{NodeID: b.ID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}

	a.Topics = make([]kmsg.MetadataResponseTopic, len(list))
	for i, f := range list {
		r.Explain(api.Code(f.err), f.err) // This keeps the reason for the log: the answer has only a code.
		a.Topics[i] = f.describe(partitions)
		if f.err == nil && q.IncludeTopicAuthorizedOperations {
			a.Topics[i].AuthorizedOperations = api.TopicOperations(l.caller, string(f.topic.Name))
		}
	}

	if q.IncludeClusterAuthorizedOperations {
		a.AuthorizedOperations = api.ClusterOperations
	}
}

// findAsked finds the topics that a request names, each once.
func findAsked(ctx context.Context, r *api.Request, l *lookup, q *kmsg.MetadataRequest) (list []found) {
	names := map[string]bool{}
	ids := map[[16]byte]bool{}
	for i := range q.Topics {
		f := found{asked: &q.Topics[i]}
		name := f.asked.Topic
		id := f.asked.TopicID
		switch byID := name == nil || *name == "" && id != [16]byte{}; {
		case byID && !ids[id]:
			ids[id] = true
			f.topic, f.err = l.withID(id)
		case !byID && !names[*name]:
			names[*name] = true
			f.topic, f.err = l.named(*name)
		default:
			continue
		}

		// Before version 4 the request has no such flag, and always allows creation.
		if errors.Is(f.err, errUnknownTopic) && (q.AllowAutoTopicCreation || q.Version < 4) {
			f.topic, f.err = autoCreate(ctx, r, l, *name)
		}
		list = append(list, f)
	}

	return list
}

// autoCreate creates a topic if an auto_create rule of the policy covers it, and the caller may publish or manage.
func autoCreate(ctx context.Context, r *api.Request, l *lookup, name string) (*topicstate.Topic, error) {
	if !r.Caller().AutoCreates(topic.Name(name)) {
		return nil, errUnknownTopic // clients ask again and again, and each try would be a line in the audit log
	}
	if _, err := mux.Call[*protocol.Topic](ctx, r.Session, &protocol.TopicCreate{Name: name, Auto: true}); err != nil {
		return nil, err
	}
	return l.named(name)
}

func (f found) describe(partitions *Partitions) kmsg.MetadataResponseTopic {
	t := kmsg.NewMetadataResponseTopic()
	if f.err != nil {
		t.Topic = f.asked.Topic
		t.TopicID = f.asked.TopicID
		t.ErrorCode = api.Code(f.err)
		if api.Temporary(f.err) {
			t.ErrorCode = api.LeaderNotAvailable
		}
		return t
	}

	t.Topic, t.TopicID = new(string(f.topic.Name)), api.TopicID(f.topic.Incarnation)
	t.Partitions = partitions.describeAll(f.topic)
	return t
}
