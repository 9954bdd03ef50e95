package session

import (
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Right is what a request needs. Each row in the tables of requests has one, in all three protocols. The zero value
// marks a request that needs none; a check of it always fails.
type Right struct {
	Verb policy.Verb   // a denial names it
	Or   []policy.Verb // each of these is enough, too

	group   bool // the name is any id; it is among the groups of the rules, if the verb has groups
	pattern bool // the name may have wildcards
}

// The rights on topics and groups. A verb without a resource is Right{Verb: v}.
var (
	Publishing  = Right{Verb: policy.Publish}
	Subscribing = Right{Verb: policy.Subscribe, pattern: true}
	Consuming   = Right{Verb: policy.Consume, group: true} // the topics are checked at delivery
	Responding  = Right{Verb: policy.Consume, pattern: true}
	Managing    = Right{Verb: policy.Manage}

	ManagingGroup = Right{Verb: policy.Manage, group: true}
	LeavingGroup  = Right{Verb: policy.Consume, Or: []policy.Verb{policy.Manage}, group: true}

	// EmptyingQueue is needed for whatever lets a queue delete records. HoldingQueue lets a Kafka group keep them.
	EmptyingQueue = Right{Verb: policy.Consume, Or: []policy.Verb{policy.Manage}}
	HoldingQueue  = Right{Verb: policy.Subscribe, Or: []policy.Verb{policy.Consume, policy.Manage}}

	Transacting           = Right{Verb: policy.Transact, group: true}
	DescribingTransaction = Right{Verb: policy.Transact, Or: []policy.Verb{policy.Observe, policy.Admin}, group: true}

	// Whoever may use a topic or group must be able to see it.
	Describing = Right{Verb: policy.Describe,
		Or: []policy.Verb{policy.Subscribe, policy.Publish, policy.Manage, policy.Consume}}
	// Checking a change of a topic. An admin may ask before it applies the policy that gives it a right there.
	Checking        = Right{Verb: policy.Describe, Or: append([]policy.Verb{policy.Admin}, Describing.Or...)}
	DescribingGroup = Right{Verb: policy.Describe, Or: []policy.Verb{policy.Consume}, group: true}
	// FindingGroup precedes every other request of a Kafka client about a group.
	FindingGroup = Right{Verb: policy.Describe, Or: []policy.Verb{policy.Consume, policy.Manage}, group: true}
	// ListingOffsets precedes a Kafka client's first fetch. Some clients report only its denial to their program.
	ListingOffsets = Right{Verb: policy.Subscribe, Or: []policy.Verb{policy.Describe}}

	// Overseeing tokens and certificates. With issue alone, the handler sees to those of the identities that it names.
	Overseeing = Right{Verb: policy.Admin, Or: []policy.Verb{policy.Issue}}

	autoCreating = Right{Verb: policy.Publish, Or: []policy.Verb{policy.Manage}}
)

// Decide decides on a name, which verbs without a resource ignore. It writes no line into the audit log.
func (r Right) Decide(s *policy.Subject, name topic.Name) policy.Decision {
	d := r.decideVerb(s, r.Verb, name)
	for i := 0; !d.Allow && i < len(r.Or); i++ {
		if other := r.decideVerb(s, r.Or[i], name); other.Allow || d.Rule == "" && other.Rule != "" {
			d = other // a deny rule explains more than the default does
		}
	}
	return d
}

func (r Right) decideVerb(s *policy.Subject, v policy.Verb, name topic.Name) policy.Decision {
	switch {
	case !v.HasResource():
		return s.Has(v)
	case r.group && v.HasGroups():
		return s.DecideOnGroup(v, name)
	}
	return s.Decide(v, name)
}

// decideText is Decide for a name or pattern as the client has sent it. The error is a *topic.SyntaxError.
func (r Right) decideText(s *policy.Subject, text string) (d policy.Decision, err error) {
	if r.pattern {
		p, err := topic.ParsePattern(text)
		if err != nil {
			return d, err
		}
		return s.DecidePattern(r.Verb, p), nil
	}

	var name topic.Name
	if r.group {
		name, err = topic.ParseID(text)
	} else if r.Verb.HasResource() {
		name, err = topic.ParseName(text)
	}

	if err != nil {
		return d, err
	}
	return r.Decide(s, name), nil
}

// resource is a name as denials and `policy explain` write it.
func (r Right) resource(name string) string {
	switch {
	case !r.Verb.HasResource():
		return ""
	case r.group && r.Verb.HasGroups():
		return "group:" + name
	}
	return name
}

// namesOf returns the names on which a request needs its right. A kind that is missing here gets an invalid name.
func namesOf(m protocol.Message) []string {
	var name string
	switch m := m.(type) {
	case *protocol.Publish, *protocol.PlainPublish, *protocol.Schedule, *protocol.TopicResolve, *protocol.Request:
		return nil // each topic has its own outcome, and is checked under the policy version that its record gets
	case *protocol.Subscribe:
		return m.Patterns
	case *protocol.Respond:
		name = m.Pattern
	case *protocol.TopicGet:
		name = m.Name
	case *protocol.TopicCheck:
		name = m.Name
	case *protocol.GroupGet:
		name = m.Name
	case *protocol.DeadList:
		name = m.Group
	case *protocol.Consume:
		name = m.Group
	case *protocol.Take:
		name = m.Group
	case *protocol.TakeSettle:
		name = m.Group
	case protocol.ChangeRequest:
		name, _ = m.AuditDetail()
	}

	return []string{name}
}
