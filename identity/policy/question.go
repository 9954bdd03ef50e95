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
	verb     Verb
	onGroups bool
	name     topic.Name    // a topic, a group or a transactional id; empty if there is a pattern
	pattern  topic.Pattern // has a wildcard
	id       string        // the identity, for Issue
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
	case q.name == "":
		return s.DecidePattern(q.verb, q.pattern)
	case q.onGroups && q.verb == Manage:
		return s.DecideManageGroup(q.name)
	case q.onGroups:
		return s.DecideOnGroup(q.verb, q.name)
	}
	return s.Decide(q.verb, q.name)
}

// String returns a question about a name as a test writes it.
func (q *question) String() string {
	if q.onGroups {
		return q.verb.String() + " " + groupPrefix + string(q.name)
	}
	return q.verb.String() + " " + string(q.name)
}

// readIDAsPattern makes wildcards in the id of a group or a transaction mean what they mean in a rule.
func (q *question) readIDAsPattern() {
	pattern, err := idPatterns(string(q.name))
	if _, isLiteral := pattern.Literal(); err == nil && !isLiteral && (q.onGroups || q.verb == Transact) {
		q.name = ""
		q.pattern = pattern
	}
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
	case isGroup && !v.HasGroups() && v != Manage:
		err = fmt.Errorf("only consume, describe and manage apply to groups, not %s", v)
	case isGroup:
		q.onGroups = true
		q.name, err = topic.ParseID(group)
	case v == Manage: // the resource may be a group's name, which has the grammar of ids
		q.pattern, err = topic.ParseIDPattern(resource)
	default:
		q.pattern, err = topic.ParsePattern(resource)
	}

	if name, isLiteral := q.pattern.Literal(); isLiteral {
		q.name = name
		q.pattern = topic.Pattern{}
	}
	return q, err
}
