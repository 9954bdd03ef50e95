package session

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/audit"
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
		auditAutoCreate(c, string(name))
	}
	return r, index, fail
}

// auditAutoCreate names many topics in each line, so that a burst does not overflow the audit log's queue.
func auditAutoCreate(c *Caller, names ...string) {
	for len(names) > 0 {
		n := 1
		for bytes := len(names[0]); n < len(names) && bytes+1+len(names[n]) <= audit.ValueBytesMax; n++ {
			bytes += 1 + len(names[n])
		}
		c.Audit("change", "request", "auto_create", "resource", strings.Join(names[:n], " "), "decision", "allow",
			"rule", "auto_create", "policy", c.Node.Authority.Policy().Version(), "outcome", "ok")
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
