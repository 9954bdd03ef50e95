package session

import (
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/state"
	"github.com/waxwing-mq/waxwing/topic"
)

// target is a topic that a caller wants to publish to. If it has neither topic nor fail, it is allowed but missing.
type target struct {
	name  topic.Name // as the caller sent it
	topic *state.Topic
	fail  *request.Error
}

func (t *target) missing() bool { return t.topic == nil && t.fail == nil }

// targets are the topics of one request, in its order.
type targets []target

// ResolveTopics describes topics to a publisher. Each name has its own outcome.
func (c *Caller) ResolveTopics(j cluster.AuthVersion, m *protocol.TopicResolve) (protocol.Message, *request.Error) {
	ts := make(targets, len(m.Names))
	for i, name := range m.Names {
		ts[i].name = topic.Name(name)
	}
	ts.find(c)
	if m.Create {
		if fail := ts.createMissing(c, j); fail != nil {
			return nil, fail
		}
	}
	answer := &protocol.TopicsResolved{Applied: c.Node.Replica.View().Applied(),
		Topics: make([]protocol.ResolvedTopic, len(ts))}
	for i := range ts {
		if t := &ts[i]; t.missing() {
			t.fail = &request.Error{Code: protocol.CodeNotFound,
				Text: "topic " + string(t.name) + " does not exist; create it first"}
		} else if t.fail == nil {
			answer.Topics[i] = protocol.ResolvedTopic{Incarnation: uint64(t.topic.Incarnation),
				Spec: protocol.TopicSpec(t.topic.Spec)}
		}
	}
	if len(ts) == 1 && ts[0].fail != nil {
		return nil, ts[0].fail
	}
	answer.Errors = ts.errors(c)
	return answer, nil
}

// find checks the right to publish to each topic, and looks it up. It returns the version of the policy that decided.
func (ts targets) find(c *Caller) (policyVersion uint64) {
	current, view := c.Node.Authority.Policy(), c.Node.Replica.View()
	subject := current.For(string(c.Peer.Principal))
	for i := range ts {
		t := &ts[i]
		if _, err := topic.ParseName(string(t.name)); err != nil {
			t.fail = request.From(c.Node.Logger, err)
		} else if d := subject.Decide(policy.Publish, t.name); !d.Allow {
			t.fail = c.Denied(policy.Publish, string(t.name), d)
		} else {
			t.topic, _ = view.Topic(t.name)
		}
	}
	return current.Version()
}

// creation is the command that creates a topic, and its answer.
type creation struct {
	name    topic.Name
	command []byte
	result  state.Result
	index   uint64
	err     error
}

// createMissing creates the missing topics that an auto_create rule covers. Afterwards none is missing, unless it
// returns an error, which applies to the whole request.
func (ts targets) createMissing(c *Caller, j cluster.AuthVersion) *request.Error {
	var list []*creation
	byName := map[topic.Name]*creation{}
	for i := range ts {
		t := &ts[i]
		if !t.missing() || byName[t.name] != nil {
			continue
		}
		spec, ok := c.Node.Authority.Policy().AutoCreate(t.name)
		if !ok {
			t.fail = topicNotFound(t.name)
			continue
		}
		list = append(list, &creation{name: t.name, command: createTopicCommand(c, t.name, state.Spec(spec), true)})
		byName[t.name] = list[len(list)-1]
	}
	if len(list) == 0 {
		return nil
	}
	if fail := createAll(c, j, list); fail != nil {
		return fail
	}
	for i := range ts {
		if t := &ts[i]; t.missing() {
			r := &byName[t.name].result
			t.topic, t.fail = r.Topic, request.FromResult(r)
		}
	}
	return nil
}

// createAll submits the commands together, so that they share raft entries, and waits until this node has applied them.
func createAll(c *Caller, j cluster.AuthVersion, list []*creation) (fail *request.Error) {
	var answers atomic.Int64
	answered := make(chan struct{})
	for _, cr := range list {
		c.Node.Replica.Submit(j, cr.command, func(r state.Result, index uint64, err error) {
			cr.result, cr.index, cr.err = r, index, err
			if answers.Add(1) == int64(len(list)) {
				close(answered)
			}
		})
	}
	select {
	case <-answered:
	case <-c.ctx.Done():
		return &request.Error{Code: protocol.CodeShutdown, Text: "the session has ended"}
	}
	var last uint64
	var created []string
	for _, cr := range list {
		last = max(last, cr.index)
		if cr.result.Created {
			created = append(created, string(cr.name))
		} else if cr.err != nil && fail == nil {
			fail = request.From(c.Node.Logger, cr.err)
		}
	}
	auditAutoCreate(c, created...)
	if behind := c.After(last); behind != nil {
		return behind
	}
	if fail != nil && fail.Outcome == protocol.OutcomeUnknown {
		return &request.Error{Code: protocol.CodeStale,
			Text: "it is unknown whether a topic was created; no records were published; try again"}
	}
	return fail
}

// failRest gives an error to the targets that have none.
func (ts targets) failRest(fail *request.Error) {
	for i := range ts {
		if ts[i].fail == nil {
			ts[i].fail = fail
		}
	}
}

// firstError returns the error of the first target that has one, or nil.
func (ts targets) firstError() *request.Error {
	for i := range ts {
		if fail := ts[i].fail; fail != nil {
			fail.Part = uint32(i)
			return fail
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
			if m.Part = uint32(i); m.Outcome == protocol.OutcomeNone {
				m.Outcome = protocol.OutcomeRejected
			}
			list = append(list, *m)
		}
	}
	return list
}
