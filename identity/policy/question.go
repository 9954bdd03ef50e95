package policy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupPrefix comes before a group's name where a resource is written as text. No topic name can begin with it.
const groupPrefix = "group:"

// question is a verb and a resource.
type question struct {
	verb    Verb
	pattern topic.Pattern // without wildcard it is a name
	group   topic.Name
	id      string     // the identity, for Issue
	name    topic.Name // the transactional id, for Transact
}

// Explain decides on a resource as text: a topic, a pattern, "group:" and a group, an identity for Issue, an
// id for Transact, or "" for a verb without a resource. The error says what is wrong with the arguments.
func (s *Subject) Explain(v Verb, resource string) (Decision, error) {
	q, err := parseQuestion(v, resource)
	if err != nil {
		return Decision{}, err
	}
	return q.ask(s), nil
}

// ask decides the question for a subject.
func (q *question) ask(s *Subject) Decision {
	switch {
	case q.verb == Issue:
		return s.DecideIssue(q.id)
	case !q.verb.HasResource():
		return s.Has(q.verb)
	case q.verb == Transact:
		return s.Decide(Transact, q.name)
	case q.group != "":
		return s.DecideOnGroup(q.verb, q.group)
	}
	return s.DecidePattern(q.verb, q.pattern)
}

// parseQuestion parses a resource in the grammar that its verb uses; see Subject.Explain.
func parseQuestion(v Verb, resource string) (q question, err error) {
	q.verb = v
	group, isGroup := strings.CutPrefix(resource, groupPrefix)
	switch {
	case v == Issue:
		var id identityPattern
		id, err = parsePattern(resource)
		if resource == "" || err == nil && !id.literal {
			err = errors.New("issue needs the identity of the certificate, without wildcard or capture")
		}
		q.id = resource
	case !v.HasResource() && resource != "":
		err = fmt.Errorf("%s has no resource; omit %.64q", v, resource)
	case !v.HasResource():
	case v == Transact:
		q.name, err = topic.ParseID(resource)
	case resource == "":
		err = fmt.Errorf("%s needs a topic", v)
	case isGroup && !v.HasGroups():
		err = fmt.Errorf("only consume and describe have groups, not %s", v)
	case isGroup:
		q.group, err = topic.ParseID(group)
	case v == Manage: // the resource may be a group's name, which has the grammar of ids
		q.pattern, err = topic.ParseIDPattern(resource)
	default:
		q.pattern, err = topic.ParsePattern(resource)
	}

	return q, err
}
