package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// This file writes the audit log's lines about connections and administrative changes (docs/operations/audit.md).

// auditEnd writes why a connection ended, and what it has carried.
func (l *Lifetime) auditEnd(t Traffic) {
	c := l.caller
	reason := "the client left"
	code := ""
	if fail, ok := errors.AsType[*apierror.Error](context.Cause(c.ctx)); ok {
		reason, code = fail.Text(), fail.Code().String()
	}
	c.Audit("disconnect", "code", code, "reason", reason, "seconds",
		time.Since(l.began).Round(time.Millisecond).Seconds(),
		"requests", t.Requests, "received_bytes", t.ReceivedBytes, "sent_bytes", t.SentBytes)
}

// changes reports whether a request is an administrative one. By default these are the requests that need manage,
// admin or backup.
func (r Rule) changes() bool {
	switch r.Logged {
	case LoggedAlways:
		return true
	case LoggedNever:
		return false
	}
	return r.Right.Verb == policy.Manage || r.Right.Verb == policy.Admin || r.Right.Verb == policy.Backup
}

// Logged says whether an allowed request gets a line in the audit log.
type Logged uint8

// Values of Logged.
const (
	LoggedByRight Logged = iota // The request is logged if it needs manage, admin or backup.
	LoggedAlways
	LoggedNever // The request only reads.
)

// auditChange writes the outcome of an administrative request. Denied writes the denials. existed says that the request
// asks to create something that existed before it.
func (r Rule) auditChange(c *Caller, m, answer protocol.Message, existed bool, d policy.Decision,
	fail *apierror.Error) {
	if !r.changes() {
		return
	}

	outcome, reason := "ok", ""
	if fail != nil {
		outcome, reason = fail.Code().String(), fail.Text()
	}

	// Denied and auditAutoCreate write lines of their own.
	auto, _ := m.(*protocol.TopicCreate)
	denied := fail != nil && fail.Code() == protocol.CodeDenied
	if denied || auto != nil && auto.Auto {
		return
	}

	// Only a request that has changed something, or may have, counts against the identity's daily limit.
	resource, detail := describeChange(m)
	event := eventOf(c, m)

	// Such a request is never refused for the limit, and its client can make the outcome unknown by leaving.
	repeatInDoubt := existed && effectOf(fail) != ""
	if foundExisting(m, answer) || repeatInDoubt {
		event = eventRoutine
	} else if event == audit.Change && (fail == nil || effectOf(fail) != "") {
		c.countChange()
	}

	c.Audit(event, "request", m.Kind().String(), "resource", resource, "detail", detail, "decision", "allow",
		"rule", d.Rule, "line", d.Line, "policy", d.Version, "outcome", outcome, "reason", reason, "effect", effectOf(fail))
}

// eventRoutine is the event of an administrative request that goes to the activity log, but not to the log of changes.
const eventRoutine = "routine"

// foundExisting reports whether a request to create a topic or group found that it exists. Programs send such requests
// at each start.
func foundExisting(m, answer protocol.Message) bool {
	switch a := answer.(type) {
	case *protocol.Topic:
		return m.Kind() == protocol.KindTopicCreate && !a.Created
	case *protocol.ConsumerGroup:
		return m.Kind() == protocol.KindGroupCreate && !a.Created
	}
	return false
}

// exists reports whether m asks to create a topic or group that exists already.
func (c *Caller) exists(m protocol.Message) (ok bool) {
	switch m := m.(type) {
	case *protocol.TopicCreate:
		_, ok = c.Node.Replica.View().Topic(topic.Name(m.Name))
	case *protocol.GroupCreate:
		_, ok = c.Node.Replica.View().Group(topic.Name(m.Name))
	}
	return ok
}

// changesLeft returns how many more lines the identity may add to the log of changes now. It can be negative, because
// concurrent requests are all checked before any of them is counted.
func (c *Caller) changesLeft() int {
	if c.Subject().Has(policy.Admin).Allow {
		return math.MaxInt
	}
	return int(c.Account.changes.Tokens())
}

// MayChange fails if the identity has made too many changes.
func (c *Caller) MayChange() *apierror.Error {
	if c.changesLeft() > 0 {
		return nil
	}
	return apierror.Rejected(protocol.CodeLimit,
		fmt.Sprintf("%s has made too many changes: limits.changes_per_day is %d; "+
			"try again later, or ask the operator to raise it", c.Peer.Principal, c.Node.Limits.ChangesPerDay)).
		WithLimit("changes_per_day")
}

// countChange counts a line in the log of changes.
func (c *Caller) countChange() {
	if !c.Subject().Has(policy.Admin).Allow {
		c.Account.changes.Reserve()
	}
}

// repartitionTopic matches the topics from which each instance of Kafka Streams deletes records every 30 s.
var repartitionTopic = regexp.MustCompile(`-(repartition|subscription-(registration|response)(-\d+)?-topic)$`)

// eventOf returns the audit event of an administrative request. The log of changes is trimmed by age only, so two
// frequent requests stay out of it: publishers that cancel their own scheduled records, and the purges of Kafka
// Streams.
func eventOf(c *Caller, m protocol.Message) string {
	if m.Kind() == protocol.KindScheduleCancel && !c.Subject().Has(policy.Admin).Allow {
		return "cancel"
	}
	if purge, ok := m.(*protocol.TopicPurge); ok && len(purge.Below) > 0 && repartitionTopic.MatchString(purge.Name) {
		return eventRoutine
	}
	return audit.Change
}

// effectOf returns audit.EffectUnknown for a failed request that may have taken effect, for example because its client
// left before the answer. Otherwise it returns "".
func effectOf(fail *apierror.Error) string {
	if fail != nil && (fail.Outcome() == protocol.OutcomeUnknown || fail.Code() == protocol.CodeInternal) {
		return audit.EffectUnknown
	}
	return ""
}

func describeChange(m protocol.Message) (resource, detail string) {
	if change, ok := m.(protocol.ChangeRequest); ok {
		return change.AuditDetail()
	}
	return "", ""
}

// CountGroupChange counts a change that the caller has made to a Kafka group under a right, and returns the event for
// its audit line. A consumer is never refused for making too many changes. Instead, its changes are logged as routine,
// and not counted, once its identity has used half of its daily limit.
func (c *Caller) CountGroupChange(r Right) (event string) {
	if r.Verb != policy.Consume || c.changesLeft() > c.Node.Limits.ChangesPerDay/2 {
		c.countChange()
		return audit.Change
	}
	return eventRoutine
}
