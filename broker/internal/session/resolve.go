package session

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/prefetch"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// target is a topic that a caller wants to publish to. If it has neither topic nor fail, it is allowed but missing.
type target struct {
	name  topic.Name // as the caller sent it
	topic *topicstate.Topic
	fail  *apierror.Error

	created bool // This request has created the topic.
}

func (t *target) missing() bool { return t.topic == nil && t.fail == nil }

// targets are the topics of one request, in its order.
type targets []target

// ResolveTopics tells a publisher the incarnation and the number of partitions of each topic. With m.Create, it first
// creates the missing topics that an auto_create rule covers. Each name has its own outcome.
func (c *Caller) ResolveTopics(auth cluster.AuthVersion, m *protocol.TopicResolve) (protocol.Message, *apierror.Error) {
	ts := make(targets, len(m.Names))
	for i, name := range m.Names {
		ts[i].name = topic.Name(name)
	}

	ts.find(c, Publishing)
	if m.Create {
		if fail := ts.createMissing(c, auth); fail != nil {
			return nil, fail
		}
	}

	answer := &protocol.TopicsResolved{Applied: c.Node.Replica.View().Applied(),
		Topics: make([]protocol.ResolvedTopic, len(ts))}
	for i := range ts {
		if t := &ts[i]; t.missing() {
			t.fail = cmp.Or(notFoundWhileRestored(c.Node.Replica.View(), t.name),
				apierror.New(protocol.CodeNotFound, "topic "+string(t.name)+" does not exist; create it first"))
		} else if t.fail == nil {
			answer.Topics[i] = protocol.ResolvedTopic{Incarnation: uint64(t.topic.Incarnation),
				Partitions: t.topic.Spec.Partitions}
		}
	}

	// A request for a single topic fails as a whole, like a publish of a single batch.
	if len(ts) == 1 && ts[0].fail != nil {
		return nil, ts[0].fail
	}

	answer.Errors = ts.errors(c)
	return answer, nil
}

// DescribeQuietly describes a topic if it exists and the caller may publish to it. Otherwise the result is zero, and
// nothing is logged: the caller will ask for the reason with ResolveTopics.
func (c *Caller) DescribeQuietly(name topic.Name) protocol.ResolvedTopic {
	t, ok := c.Node.Replica.View().Topic(name)
	if !ok || !c.Node.Authority.Valid() ||
		!Publishing.Decide(c.Node.Authority.Policy().For(string(c.Peer.Principal)), name).Allow {
		return protocol.ResolvedTopic{}
	}
	return protocol.ResolvedTopic{Incarnation: uint64(t.Incarnation), Partitions: t.Spec.Partitions}
}

// targetsOf returns the targets of batches. It finds their topics by incarnation where it can, which is much faster
// among thousands of topics than by name.
func targetsOf(view *state.View, batches []protocol.PublishBatch) targets {
	ts := make(targets, len(batches))
	for i := range batches {
		ts[i] = target{name: topic.Name(batches[i].Topic),
			topic: view.TopicByIncarnation(topic.Incarnation(batches[i].Incarnation))}
	}

	// Touch all topics in a loop of its own, so that their cache misses overlap.
	for i := range ts {
		if t := ts[i].topic; t != nil {
			prefetch.Word(uint64(t.Name[0]) + uint64(t.Partitions[0]))
		}
	}

	// Rights are checked on the name, so an incarnation of another topic must not be used.
	for i := range ts {
		if t := &ts[i]; t.topic != nil && t.topic.Name != t.name {
			t.topic = nil
		}
	}
	return ts
}

// find checks the right to publish to each topic, and looks it up by name unless it is known. It returns the version of
// the policy that decided.
func (ts targets) find(c *Caller, r Right) (policyVersion uint64) {
	current := c.Node.Authority.Policy()
	view := c.Node.Replica.View()
	subject := current.For(string(c.Peer.Principal))
	for i := range ts {
		t := &ts[i]
		if _, err := topic.ParseName(string(t.name)); err != nil {
			t.fail = apierror.From(c.Node.Logger, err)
		} else if d := r.Decide(subject, t.name); !d.Allow {
			t.fail = c.Denied(r.Verb, string(t.name), d)
		} else if t.topic == nil {
			t.topic, _ = view.Topic(t.name)
		}
	}

	return current.Version()
}

// refuseDeleted keeps a batch for a deleted incarnation from creating its topic again. The batch could not be stored
// there, and the client decides with TOPIC_RESOLVE whether it wants a new topic.
func (ts targets) refuseDeleted(c *Caller, batches []protocol.PublishBatch) *apierror.Error {
	caughtUp := false
	for i := range ts {
		t := &ts[i]
		if !t.missing() || batches[i].Incarnation == 0 {
			continue
		}
		if _, auto := c.Node.Authority.Policy().AutoCreate(t.name); !auto {
			continue
		}

		if !caughtUp { // The topic may not be deleted, but too new for this node.
			if fail := c.After(protocol.AfterLinearizable); fail != nil {
				return fail
			}
			caughtUp = true
		}

		t.topic, _ = c.Node.Replica.View().Topic(t.name)
		if t.topic == nil {
			t.fail = apierror.New(protocol.CodeRecreated,
				"topic "+string(t.name)+" was deleted; request its description again")
		}
	}

	return nil
}

// failRest gives an error to the targets that have none.
func (ts targets) failRest(fail *apierror.Error) {
	for i := range ts {
		if ts[i].fail == nil {
			ts[i].fail = fail
		}
	}
}

// firstError returns the error of the first target that has one, or nil.
func (ts targets) firstError() *apierror.Error {
	for i := range ts {
		if fail := ts[i].fail; fail != nil {
			return fail.WithPart(uint32(i), 0)
		}
	}
	return nil
}

// errors counts the errors, and lists them for an answer.
func (ts targets) errors(c *Caller) (list []protocol.Error) {
	for i := range ts {
		if fail := ts[i].fail; fail != nil {
			c.Node.Metrics.Failed(fail)
			m := fail.Message()
			m.Part = uint32(i)
			if m.Outcome == protocol.OutcomeNone {
				m.Outcome = protocol.OutcomeRejected
			}
			list = append(list, *m)
		}
	}
	return list
}
