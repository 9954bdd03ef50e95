package session

import (
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Right is the permission that a request needs. Each row in the tables of requests has one, in all three protocols. The
// zero value stands for a request that needs no right. Authorize skips it, and any other check of it fails.
type Right struct {
	Verb policy.Verb   // The main verb, which a denial names.
	Or   []policy.Verb // Each of these verbs is enough, too.
	and  []policy.Verb // These verbs are needed as well.

	group   bool // The name is a group or a transactional id. Verbs with groups match it against those.
	native  bool // The group is a native one, so its name has the grammar of topics, not that of Kafka's ids.
	pattern bool // The name may have wildcards.
}

// The rights on topics and groups. A verb without a resource is Right{Verb: v}.
var (
	Publishing  = Right{Verb: policy.Publish}
	Subscribing = Right{Verb: policy.Subscribe, pattern: true}
	Consuming   = Right{Verb: policy.Consume, group: true} // the topics are checked at delivery
	Responding  = Right{Verb: policy.Consume, pattern: true}
	Managing    = Right{Verb: policy.Manage}

	Importing = Right{Verb: policy.Import, and: []policy.Verb{policy.Manage, policy.Publish}}

	ManagingGroup = Right{Verb: policy.Manage, group: true}
	LeavingGroup  = Right{Verb: policy.Consume, Or: []policy.Verb{policy.Manage}, group: true}

	ManagingNativeGroup = Right{Verb: policy.Manage, group: true, native: true}

	// EmptyingQueue is needed for whatever lets a queue delete records. HoldingQueue lets a Kafka group keep them.
	EmptyingQueue = Right{Verb: policy.Consume, Or: []policy.Verb{policy.Manage}}
	HoldingQueue  = Right{Verb: policy.Subscribe, Or: []policy.Verb{policy.Consume, policy.Manage}}

	Transacting           = Right{Verb: policy.Transact, group: true}
	DescribingTransaction = Right{Verb: policy.Transact, Or: []policy.Verb{policy.Observe, policy.Admin}, group: true}

	// Describing lets a caller see a topic. Whoever may use a topic or group must be able to see it.
	Describing = Right{Verb: policy.Describe,
		Or: []policy.Verb{policy.Subscribe, policy.Publish, policy.Manage, policy.Consume, policy.Import}}

	// Checking allows a dry run of a change to a topic. An admin may ask before it applies the policy that gives it a
	// right on the topic.
	Checking = Right{Verb: policy.Describe, Or: append([]policy.Verb{policy.Admin}, Describing.Or...)}

	DescribingGroup = Right{Verb: policy.Describe, Or: []policy.Verb{policy.Consume}, group: true}

	// CheckingGroup is Checking for a group.
	CheckingGroup = Right{Verb: policy.Describe, Or: []policy.Verb{policy.Consume, policy.Manage, policy.Admin},
		group: true}

	// FindingGroup is for finding the coordinator, which a Kafka client does before any other request about a group.
	FindingGroup = Right{Verb: policy.Describe, Or: []policy.Verb{policy.Consume, policy.Manage}, group: true}

	// ListingOffsets is for the request that precedes a Kafka client's first fetch. Its denial names subscribe, because
	// some clients report only this denial to their program.
	ListingOffsets = Right{Verb: policy.Subscribe, Or: []policy.Verb{policy.Describe}}

	// Overseeing is for tokens and certificates. If the caller has only issue, the handler restricts it to the identities
	// for which it may issue.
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

	for _, v := range r.and {
		if other := r.decideVerb(s, v, name); d.Allow && !other.Allow {
			d = other
			d.Reason = "it needs " + v.String() + " as well: " + d.Reason
		}
	}

	return d
}

func (r Right) decideVerb(s *policy.Subject, v policy.Verb, name topic.Name) policy.Decision {
	switch {
	case !v.HasResource():
		return s.Has(v)
	case r.group && v == policy.Manage:
		return s.DecideManageGroup(name)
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
	if r.group && !r.native {
		name, err = topic.ParseID(text)
	} else if r.Verb.HasResource() {
		name, err = topic.ParseName(text)
	}

	if err != nil {
		return d, err
	}
	return r.Decide(s, name), nil
}

// resource formats a name as denials and `policy explain` show it.
func (r Right) resource(name string) string {
	switch {
	case !r.Verb.HasResource():
		return ""
	case r.group && r.Verb.HasGroups():
		return "group:" + name
	}
	return name
}

// namesOf returns the names on which a request needs its right. A kind that is missing here gets the empty name, which
// is invalid. So a forgotten case refuses the request instead of allowing it.
func namesOf(m protocol.Message) []string {
	var name string
	switch m := m.(type) {
	case *protocol.Publish, *protocol.PlainPublish, *protocol.Schedule, *protocol.TopicResolve, *protocol.Request:
		// The handlers check these: each topic has its own outcome, and must be checked under the version of the policy that
		// is stored with its records.
		return nil
	case *protocol.Subscribe:
		return m.Patterns
	case *protocol.Respond:
		name = m.Pattern
	case *protocol.TopicGet:
		name = m.Name
	case *protocol.RecordGet:
		name = m.Topic
	case *protocol.TopicPreview:
		name = m.Name
	case *protocol.TopicCheck:
		name = m.Name
	case *protocol.GroupPreview:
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
	case *protocol.ImportPositions:
		name = m.Name
	case *protocol.ImportPlan:
		name = m.Name
	case *protocol.ImportAppend:
		name = m.Name
	case protocol.ChangeRequest:
		name, _ = m.AuditDetail()
	}

	return []string{name}
}
