package groups

import (
	"context"
	"iter"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

type (
	fetchedTopic     = kmsg.OffsetFetchResponseGroupTopic
	fetchedPartition = kmsg.OffsetFetchResponseGroupTopicPartition
)

// offsetReader answers one OffsetFetch.
type offsetReader struct {
	caller      *session.Access
	unconfirmed *apierror.Error // why the read is not linearizable
	size        answerSize
	stable      bool // offsets that an open transaction may replace are refused
}

// offsetFetch returns committed offsets. It is linearizable, so any node can answer it.
func offsetFetch(_ context.Context, r *api.Request, q *kmsg.OffsetFetchRequest, a *kmsg.OffsetFetchResponse) {
	reader := offsetReader{caller: r.Caller(), size: answerSize{request: r}, stable: q.RequireStable,
		unconfirmed: r.Caller().After(protocol.AfterLinearizable)}
	if q.Version < 8 {
		reader.singleGroup(q, a)
	}

	seen := map[string]bool{}
	for _, g := range q.Groups {
		if !seen[g.Group] {
			seen[g.Group] = true
			topics, outcome := reader.group(g)
			a.Groups = append(a.Groups, kmsg.OffsetFetchResponseGroup{Group: g.Group, Topics: topics, ErrorCode: outcome})
		}
	}
}

// singleGroup answers the versions that ask for one group.
func (r *offsetReader) singleGroup(q *kmsg.OffsetFetchRequest, a *kmsg.OffsetFetchResponse) {
	// From version 2 on, a null list asks for all topics, so nil and empty must stay distinct.
	var asked []kmsg.OffsetFetchRequestGroupTopic
	if q.Topics != nil || q.Version < 2 {
		asked = make([]kmsg.OffsetFetchRequestGroupTopic, len(q.Topics))
	}

	for i, t := range q.Topics {
		asked[i].Topic = t.Topic
		asked[i].Partitions = t.Partitions
	}

	topics, outcome := r.group(kmsg.OffsetFetchRequestGroup{Group: q.Group, Topics: asked})
	a.ErrorCode = outcome

	// Versions 0 and 1 have error codes only for partitions. aiokafka reads no others in versions 2 and 3 either, and
	// would conclude that nothing is committed.
	if (outcome != 0 && q.Version < 2) || (outcome == api.CoordinatorLoadInProgress && q.Version < 4) {
		for _, t := range asked {
			topics = append(topics, withoutOffsets(t, outcome))
		}
	}

	a.Topics = make([]kmsg.OffsetFetchResponseTopic, len(topics))
	for i, t := range topics {
		a.Topics[i].Topic = t.Topic
		a.Topics[i].Partitions = make([]kmsg.OffsetFetchResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			a.Topics[i].Partitions[j] = kmsg.OffsetFetchResponseTopicPartition(p)
		}
	}
}

// group returns offsets of a group, or an error code. If asked.Topics is nil, it returns all that the caller may see.
func (r *offsetReader) group(asked kmsg.OffsetFetchRequestGroup) ([]fetchedTopic, int16) {
	if r.unconfirmed != nil {
		return nil, r.askAgain(r.unconfirmed)
	}

	g, err := kafkasession.OpenGroup(r.caller, asked.Group)
	if err == nil {
		err = g.CheckFetch(memberRef(text(asked.MemberID), nil, asked.MemberEpoch))
	}
	if code(err) == api.CoordinatorNotAvailable {
		return nil, r.askAgain(err)
	}
	if err != nil {
		return nil, explain(r.size.request, err)
	}

	topics := make([]fetchedTopic, len(asked.Topics))
	stored, visible := g.Stored()
	for i, t := range asked.Topics {
		topics[i] = r.topic(g, stored, t)
	}

	if asked.Topics == nil {
		topics = r.allTopics(stored, visible)
	}
	if r.size.tooLarge() {
		return nil, explain(r.size.request, errAnswerSize)
	}

	g.NoteOffsetRequest()
	return topics, 0
}

// askAgain returns the code for a passing failure. After NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE, librdkafka does
// not repeat the request, and never reads the partitions. This code keeps no client at a node without a leader, because
// such a node closes its connections.
func (r *offsetReader) askAgain(reason error) int16 {
	return r.size.request.Explain(api.CoordinatorLoadInProgress, reason)
}

func (r *offsetReader) topic(g *kafkasession.Group, stored *groupstate.KafkaGroup,
	asked kmsg.OffsetFetchRequestGroupTopic) fetchedTopic {
	ids, fail := g.VisiblePartitions(asked.Topic)
	t := withoutOffsets(asked, api.Code(fail))
	name := topic.Name(asked.Topic)
	mayBeConsumer := g.MayBeConsumer(name, api.ConnState[groupListing](r.size.request).requested)

	for i, p := range asked.Partitions {
		if fail != nil || p < 0 || r.size.tooLarge() {
			continue
		}

		var id topic.PartitionID
		if int(p) < len(ids) {
			id = ids[p]
		}

		answer := &t.Partitions[i]
		if o, ok := stored.Offset(id); ok {
			*answer = r.partition(p, o)
		}

		// Without a valid offset, most clients go to the end. A queue would then delete all its jobs at their next commit.
		// A monitor gets only what is committed, or it would report the queue's backlog as lag of every group.
		first, isQueue := g.QueueStart(name, uint32(p))
		if isQueue && mayBeConsumer {
			answer.Offset = max(answer.Offset, int64(first))
		}

		// If a consumer was mistaken for a monitor, its first commit is still checked for skipped jobs.
		known := api.ConnState[kafkasession.KnownTopics](r.size.request)
		if isQueue && !mayBeConsumer {
			known.TakenForMonitor = true
		} else if int(p) < len(ids) {
			known.Note(g, id)
		}
		r.refuseUnstable(stored, id, answer)
	}

	return t
}

func (r *offsetReader) allTopics(stored *groupstate.KafkaGroup,
	visible iter.Seq2[topicstate.Partition, *groupstate.CommittedOffset]) (topics []fetchedTopic) {
	index := map[topic.Name]int{}
	for p, o := range visible {
		if r.size.tooLarge() {
			break
		}
		if _, ok := index[p.Topic]; !ok {
			index[p.Topic] = len(topics)
			topics = append(topics, fetchedTopic{Topic: string(p.Topic)})
			r.size.add(len(p.Topic))
		}

		t := &topics[index[p.Topic]]
		t.Partitions = append(t.Partitions, r.partition(int32(p.Index), o))
		r.refuseUnstable(stored, p.ID, &t.Partitions[len(t.Partitions)-1])
	}

	return topics
}

func (r *offsetReader) partition(index int32, o *groupstate.CommittedOffset) fetchedPartition {
	const structBytes = 64
	r.size.add(structBytes + len(o.Metadata))
	return fetchedPartition{Partition: index, Offset: int64(o.Offset), LeaderEpoch: int32(r.caller.Epoch()),
		Metadata: new(string(o.Metadata))}
}

// refuseUnstable makes a client ask again (KIP-447), so that it does not process what a transaction is about to commit.
func (r *offsetReader) refuseUnstable(g *groupstate.KafkaGroup, id topic.PartitionID, p *fetchedPartition) {
	if r.stable && g.Unstable(id) {
		p.Offset = -1
		p.LeaderEpoch = -1
		p.Metadata = new("")
		p.ErrorCode = api.UnstableOffsetCommit
	}
}

func withoutOffsets(asked kmsg.OffsetFetchRequestGroupTopic, outcome int16) fetchedTopic {
	t := fetchedTopic{Topic: asked.Topic, Partitions: make([]fetchedPartition, len(asked.Partitions))}
	empty := ""
	for i, p := range asked.Partitions {
		t.Partitions[i] = fetchedPartition{Partition: p, Offset: -1, LeaderEpoch: -1, Metadata: &empty, ErrorCode: outcome}
	}
	return t
}
