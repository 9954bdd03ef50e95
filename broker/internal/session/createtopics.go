package session

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// NewTopic is one topic for CreateTopics to create, with its outcome. Its settings must have passed the checks of
// package setting and of CheckSettings.
type NewTopic struct {
	protocol.TopicCreate
	Fail *apierror.Error // An existing topic gives CodeExists, even if its settings are the same.

	decision policy.Decision
}

// CreateTopics creates topics with as few commands as possible. Each topic is authorised and audited as if it had a
// request of its own.
func (a *Access) CreateTopics(list []*NewTopic) {
	for some := range slices.Chunk(list, protocol.FramePartitionsMax) {
		for tries := 1; len(some) > 0; tries++ {
			some = createSome(a.caller, Rule{Right: a.right}, some, tries < StaleTries)
		}
	}
}

// createSome creates the allowed topics of the list with one command, and sets the outcome of each topic. If retry is
// set and the leader has a newer policy, it returns the topics that must be authorised again instead.
func createSome(c *Caller, r Rule, list []*NewTopic, retry bool) (stale []*NewTopic) {
	auth := c.Node.Authority.Version()
	lim := &c.Node.Limits
	cmd := state.CreateTopics{By: string(c.Peer.Principal), TopicsMax: uint64(lim.Topics),
		PartitionsMax: uint64(lim.Partitions)}
	var allowed []*NewTopic

	for _, t := range list {
		t.decision, t.Fail = r.admit(c, &t.TopicCreate)
		if t.Fail == nil {
			allowed = append(allowed, t)
			cmd.Names = append(cmd.Names, topic.Name(t.Name))
			cmd.Specs = append(cmd.Specs, t.Spec)
		}
	}

	if len(allowed) == 0 {
		return nil
	}

	result, _, fail := c.Do(auth, state.Encode(&cmd))
	if fail != nil && fail.Code() == protocol.CodeStale && retry {
		return allowed
	}
	if fail != nil {
		c.CountFailure(fail)
	}

	// A command that the state machine has refused may still have created some topics: result.Offsets lists their
	// positions in the command. After any other error, such as a timeout, all topics get that error.
	known := fail == nil || !result.Status.Done()
	for i, t := range allowed {
		_, exists := c.Node.Replica.View().Topic(cmd.Names[i])
		switch _, created := slices.BinarySearch(result.Offsets, topic.Offset(i)); {
		case known && created:
		case fail == nil || known && exists:
			t.Fail = apierror.New(protocol.CodeExists, "topic "+t.Name+" exists already")
		default:
			t.Fail = fail
		}
		r.auditChange(c, &t.TopicCreate, nil, false, t.decision, t.Fail)
	}

	return nil
}
