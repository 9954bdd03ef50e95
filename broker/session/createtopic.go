package session

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/audit"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/state"
	"github.com/waxwing-mq/waxwing/topic"
)

// AutoCreate creates a missing topic if an auto_create rule of the policy covers it. Check a right on the topic first.
func (c *Caller) AutoCreate(j cluster.AuthVersion, name topic.Name) (state.Result, uint64, *request.Error) {
	current := c.Node.Authority.Policy()
	if _, ok := current.AutoCreate(name); !ok {
		return state.Result{}, 0, topicNotFound(name)
	}
	byName, fail := createAll(c, j, current, name)
	if fail != nil {
		return state.Result{}, 0, fail
	}
	cr := byName[name]
	return cr.result, cr.index, request.FromResult(&cr.result)
}

// creationsMax is how many topics auto_create rules make for one identity at a time. Each name of a request becomes a
// command in the queue that all identities share.
const creationsMax = 4 * protocol.FramePartitionsMax

// creation is the answer to the command that creates a topic.
type creation struct {
	name   topic.Name
	result state.Result
	index  uint64
	err    error
}

// createAll creates topics that auto_create rules of p cover, and waits until this node has them. Names may repeat.
func createAll(c *Caller, j cluster.AuthVersion, p *policy.Policy, names ...topic.Name) (map[topic.Name]*creation,
	*request.Error) {
	ended := &request.Error{Code: protocol.CodeShutdown, Text: "the session has ended"}
	if c.Account.creations.Acquire(c.ctx, len(names)) != nil {
		return nil, ended
	}
	var list []*creation
	byName := map[topic.Name]*creation{}
	for _, name := range names {
		if byName[name] == nil {
			byName[name] = &creation{name: name}
			list = append(list, byName[name])
		}
	}
	answered := make(chan struct{})
	submitCreations(c, j, p, list, func() { // also if the client has left
		auditAutoCreate(c, p, list)
		c.Account.creations.Release(len(names))
		close(answered)
	})
	select {
	case <-answered:
		return byName, awaitCreations(c, list)
	case <-c.ctx.Done():
		return nil, ended
	}
}

// submitCreations submits the commands together, so that they share raft entries. It calls done after the last answer.
func submitCreations(c *Caller, j cluster.AuthVersion, p *policy.Policy, list []*creation, done func()) {
	var answers atomic.Int64
	for _, cr := range list {
		spec, _ := p.AutoCreate(cr.name)
		cmd := createTopicCommand(c, cr.name, state.Spec(spec), true)
		c.Node.Replica.Submit(j, cmd, func(r state.Result, index uint64, err error) {
			cr.result, cr.index, cr.err = r, index, err
			if answers.Add(1) == int64(len(list)) {
				done()
			}
		})
	}
}

// awaitCreations waits until this node has applied the answered commands. It fails if one of them has no result.
func awaitCreations(c *Caller, list []*creation) (fail *request.Error) {
	var last uint64
	for _, cr := range list {
		if last = max(last, cr.index); cr.err != nil && fail == nil {
			fail = request.From(c.Node.Logger, cr.err)
		}
	}
	if behind := c.After(last); behind != nil {
		return behind
	}
	if fail != nil && fail.Outcome == protocol.OutcomeUnknown {
		return &request.Error{Code: protocol.CodeStale,
			Text: "it is unknown whether a topic was created; no records were published; try again"}
	}
	return fail
}

// auditAutoCreate names many topics in each line, so that a burst does not overflow the audit log's queue.
func auditAutoCreate(c *Caller, p *policy.Policy, list []*creation) {
	var names []string
	for _, cr := range list {
		if cr.result.Created {
			names = append(names, string(cr.name))
		}
	}
	for len(names) > 0 {
		n := 1
		for bytes := len(names[0]); n < len(names) && bytes+1+len(names[n]) <= audit.ValueBytesMax; n++ {
			bytes += 1 + len(names[n])
		}
		c.Audit("change", "request", "auto_create", "resource", strings.Join(names[:n], " "), "decision", "allow",
			"rule", "auto_create", "policy", p.Version(), "outcome", "ok")
		names = names[n:]
	}
}

// CreateTopic creates a topic. Check the right first.
func (c *Caller) CreateTopic(j cluster.AuthVersion, name topic.Name, spec state.Spec, ifNotExists bool) (state.Result,
	uint64, *request.Error) {
	return c.Do(j, createTopicCommand(c, name, spec, ifNotExists))
}

func createTopicCommand(c *Caller, name topic.Name, spec state.Spec, ifNotExists bool) []byte {
	lim := &c.Node.Limits
	return state.AppendCreateTopic(make([]byte, 0, 128), &state.CreateTopic{Name: name, Spec: spec,
		IfNotExists: ifNotExists, By: string(c.Peer.Principal),
		TopicsMax: uint64(lim.Topics), PartitionsMax: uint64(lim.Partitions)})
}

func topicNotFound(name topic.Name) *request.Error {
	return &request.Error{Code: protocol.CodeNotFound,
		Text: fmt.Sprintf("topic %s does not exist, and the policy has no auto_create rule for it; create it first",
			name)}
}
