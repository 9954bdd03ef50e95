package session

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// NewTopic is a request whose settings passed the checks of package setting and CheckSettings, and its outcome.
type NewTopic struct {
	protocol.TopicCreate
	Fail *apierror.Error // CodeExists, too, if the topic exists with the same settings

	decision policy.Decision
}

// CreateTopics creates topics with one command, unless they are very many. Each needs the right, and gets the line in
// the audit log, that it would as a request of its own.
func (a *Access) CreateTopics(list []*NewTopic) {
	for some := range slices.Chunk(list, protocol.FramePartitionsMax) {
		for tries := 1; len(some) > 0; tries++ {
			some = createSome(a.caller, Rule{Right: a.right}, some, tries < StaleTries)
		}
	}
}

// createSome submits one command. With retry, it returns the topics that must be checked against a newer policy.
func createSome(c *Caller, r Rule, list []*NewTopic, retry bool) (stale []*NewTopic) {
	j := c.Node.Authority.Version()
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

	result, _, fail := c.Do(j, state.Encode(&cmd))
	if fail != nil && fail.Code() == protocol.CodeStale && retry {
		return allowed
	}
	if fail != nil {
		c.CountFailure(fail)
	}

	known := fail == nil || !result.Status.Done() // the result says what became of each topic
	for i, t := range allowed {
		_, exists := c.Node.Replica.View().Topic(cmd.Names[i])
		switch _, created := slices.BinarySearch(result.Offsets, topic.Offset(i)); {
		case known && created:
		case fail == nil || known && exists:
			t.Fail = apierror.New(protocol.CodeExists, "topic "+t.Name+" exists already")
		default:
			t.Fail = fail
		}
		r.auditChange(c, &t.TopicCreate, nil, t.decision, t.Fail)
	}

	return nil
}
