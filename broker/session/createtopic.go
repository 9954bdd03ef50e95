package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/state"
	"github.com/waxwing-mq/waxwing/topic"
)

// AutoCreate creates a missing topic if an auto_create rule of the policy covers it. Check a right on the topic first.
func (c *Caller) AutoCreate(j cluster.AuthVersion, name topic.Name) (state.Result, uint64, *request.Error) {
	spec, ok := c.Node.Authority.Policy().AutoCreate(name)
	if !ok {
		return state.Result{}, 0, topicNotFound(name)
	}
	r, index, fail := c.CreateTopic(j, name, state.Spec(spec), true)
	if fail == nil && r.Created {
		c.Audit("change", "request", "auto_create", "resource", string(name), "decision", "allow", "rule",
			"auto_create", "policy", c.Node.Authority.Policy().Version(), "outcome", "ok")
	}
	return r, index, fail
}

// CreateTopic creates a topic. Check the right first.
func (c *Caller) CreateTopic(j cluster.AuthVersion, name topic.Name, spec state.Spec, ifNotExists bool) (state.Result,
	uint64, *request.Error) {
	lim := &c.Node.Limits
	cmd := state.AppendCreateTopic(nil, &state.CreateTopic{Name: name, Spec: spec, IfNotExists: ifNotExists,
		By:        string(c.Peer.Principal),
		TopicsMax: uint64(lim.Topics), PartitionsMax: uint64(lim.Partitions)})
	return c.Do(j, cmd)
}

func topicNotFound(name topic.Name) *request.Error {
	return &request.Error{Code: protocol.CodeNotFound,
		Text: fmt.Sprintf("topic %s does not exist, and the policy has no auto_create rule for it; create it first",
			name)}
}
