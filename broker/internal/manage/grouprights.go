package manage

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// mayAddTopics refuses to give a group a queue to which the caller cannot attach it, because that queue would delete
// jobs before the group gets them. The group may keep the patterns that it has. isCreation says that the request
// changes nothing if the group exists.
func mayAddTopics(c *session.Caller, group topic.Name, patterns []string, isCreation bool) *apierror.Error {
	subject := c.Subject()
	unchecked := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		return coversPatterns(subject, []string{pattern}, policy.Consume, policy.Manage)
	})
	if len(unchecked) == 0 {
		return nil
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil { // This node may not know the queue yet.
		return fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	g, exists := view.Group(group)
	if exists && isCreation {
		return nil
	}

	for _, pattern := range unchecked {
		if exists && slices.Contains(g.Spec.Topics, pattern) {
			continue
		}

		var queue topic.Name
		c.Search(func() { queue = forbiddenQueue(c, view, group, pattern) })
		if queue != "" {
			return denyQueue(c, group, queue)
		}
	}

	return nil
}

// forbiddenQueue returns a queue because of which the caller may not add a pattern to a group, or "".
//
// A wildcard that matches some of the caller's own topics passes over the queues that are hidden from it, or denied to
// it. Otherwise any tenant could block the wildcards of others by creating a queue. It passes over no queue that a user
// of the group may consume, because that user would get only some of the jobs.
func forbiddenQueue(c *session.Caller, view *state.View, group topic.Name, pattern string) topic.Name {
	subject := c.Subject()
	current := c.Node.Authority.Policy()

	if name, err := topic.ParseName(pattern); err == nil {
		spec, _ := current.AutoCreate(name)
		if t, exists := view.Topic(name); exists {
			spec = t.Spec
		}
		if spec.Queue && view.Attachment(name, group) == nil {
			return name
		}
		return ""
	}

	var users []*policy.Subject
	for _, user := range view.GroupUsers(group) {
		if !view.IdentityRevoked(user) {
			users = append(users, current.For(user))
		}
	}

	var forbidden, passed topic.Name
	hasOwnTopic := false
	view.TopicsOf(&protocol.GroupSpec{Topics: []string{pattern}}, func(t *topicstate.Topic) bool {
		mayEmpty := func(s *policy.Subject) bool { return session.EmptyingQueue.Decide(s, t.Name).Allow }
		isDenied := subject.Decide(policy.Consume, t.Name).Reason == policy.ReasonDenied

		switch {
		case mayEmpty(subject):
			hasOwnTopic = true
		case !t.Spec.Queue || view.Attachment(t.Name, group) != nil:
		case session.MayUse(subject, t.Name) && !isDenied, slices.ContainsFunc(users, mayEmpty):
			forbidden = t.Name
		default:
			passed = t.Name
		}
		return forbidden == ""
	})

	if forbidden == "" && !hasOwnTopic {
		return passed
	}
	return forbidden
}

// denyQueue returns the refusal of mayAddTopics. It names the queue only if the caller may see it.
func denyQueue(c *session.Caller, group, queue topic.Name) *apierror.Error {
	subject := c.Subject()
	resource := "a queue"
	shown := "a queue that you may not see"
	if session.MayUse(subject, queue) {
		resource = string(queue)
		shown = "the queue " + resource
	}

	decision := session.EmptyingQueue.Decide(subject, queue)
	decision.Reason = fmt.Sprintf("the topics of group %s include %s, so this needs the permission consume or manage "+
		"on that queue", group, shown)
	return c.Denied(policy.Consume, resource, decision)
}
