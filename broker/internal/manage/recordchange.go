package manage

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ChangeRecords retries or sets aside one record of a group, or all its retries in the topics that the caller may see.
func ChangeRecords(c *session.Caller, m *protocol.RecordChange) (protocol.Message, *apierror.Error) {
	switch {
	case m.Op != protocol.RecordRetry && m.Op != protocol.RecordSetAside:
		return nil, apierror.Invalid("unknown operation %d; 1 retries records, 2 sets them aside", m.Op)
	case m.All == (m.Topic != ""), m.All && (m.Partition != 0 || m.Offset != 0):
		return nil, apierror.Invalid("name either one record or all retries")
	}

	// The leader does not check permissions again, so this node needs the latest policy.
	name := topic.Name(m.Group)
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}
	if fail := c.Require(session.ManagingGroup, name); fail != nil {
		return nil, fail
	}

	view := c.Node.Replica.View()
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotNative(view, name)
	}

	records, fail := recordsToChange(c, view, g, m)
	if fail != nil {
		return nil, fail
	}

	response := &protocol.RecordsChanged{}
	for part := range slices.Chunk(records, protocol.SettlementsMax) {
		settled, fail := c.Node.Groups.Operate(c.Context(), &c.Peer,
			protocol.LeaseOperate{Group: m.Group, ID: uint64(g.ID), Resets: g.Resets, Op: m.Op, Records: part})
		if fail != nil && response.Count > 0 {
			return nil, apierror.Unknown(protocol.CodeUnknownOutcome,
				fmt.Sprintf("the request has stopped after %d records: %s", response.Count, fail.Text()))
		}
		if fail != nil {
			return nil, fail
		}

		response.Count += uint64(len(part) - len(settled.Stale))
		response.Applied = max(response.Applied, settled.Applied)
	}

	if !m.All && response.Count == 0 {
		return nil, errUnchanged(c.Node.Replica.View(), g, m, records[0])
	}

	_ = c.After(response.Applied) // The caller's next request should see the change, which is stored in any case.
	return response, nil
}

// recordsToChange returns the records that a request names.
func recordsToChange(c *session.Caller, view *state.View, g *groupstate.Group,
	m *protocol.RecordChange) (records []protocol.HeldRecord, _ *apierror.Error) {
	if !m.All {
		name := topic.Name(m.Topic)
		if fail := mayChangeRecords(c, g, name, m.Op); fail != nil {
			return nil, fail
		}

		part, fail := partitionOfRecord(view, name, m.Partition, m.Offset)
		if fail != nil {
			return nil, fail
		}
		if !g.Spec.Matches(name) {
			return nil, apierror.Invalid("group %s does not consume topic %s", g.Name, name)
		}
		if fail := checkIsJob(c, view, g, part, topic.Offset(m.Offset)); fail != nil {
			return nil, fail
		}
		return []protocol.HeldRecord{{ID: uint64(part.ID), Offset: m.Offset}}, nil
	}

	for _, t := range c.TopicsOf(view, &g.Spec) {
		if !seesWork(c.Subject(), g, t.Name) {
			continue
		}

		before := len(records)
		records = appendRetries(records, view, g, t)
		if len(records) == before {
			continue
		}
		if fail := mayChangeRecords(c, g, t.Name, m.Op); fail != nil {
			return nil, fail
		}
	}
	return records, nil
}

// checkIsJob refuses a record that the group will skip, because it would become a dead job that never was a job.
func checkIsJob(c *session.Caller, view *state.View, g *groupstate.Group, part topicstate.Partition,
	at topic.Offset) *apierror.Error {
	q := &recordInquiry{caller: c, view: view, part: part, offset: at}
	if fail := c.After(view.Applied()); fail != nil { // The state shows a record before the store can read it.
		return fail
	}
	if fail := q.read(); fail != nil {
		return fail
	}

	var why string
	switch cursor := q.cursor(g); {
	case cursor.Settled(at) || cursor.Redelivered(at):
		return nil
	case q.isHidden && len(g.Spec.Filters) > 0: // Any other response would reveal whether the filters match.
		why = "you may not read it"
	case q.isRemoved || q.isReadable && !group.Matches(g.Spec.Filters, q.headers):
		why = "the group skips it"
	case q.isExpired():
		why = "it has expired"
	default:
		return nil
	}

	return apierror.Rejected(protocol.CodeConflict,
		fmt.Sprintf("record %s/%d@%d is unchanged, because %s", part.Topic, part.Index, at, why))
}

// appendRetries appends the records of a topic that have failed. One that was only postponed is no retry: its worker
// has chosen when it should run, as for a task with a countdown.
func appendRetries(records []protocol.HeldRecord, view *state.View, g *groupstate.Group,
	t *topicstate.Topic) []protocol.HeldRecord {
	for _, id := range t.Partitions {
		cursor, _ := view.Cursor(g.ID, id)
		for at, a := range cursor.Attempts() {
			if a.Counted(a.Count) > 0 {
				records = append(records, protocol.HeldRecord{ID: uint64(id), Offset: int64(at)})
			}
		}
	}
	return records
}

// mayChangeRecords checks the permissions on a topic, beside manage on the group.
func mayChangeRecords(c *session.Caller, g *groupstate.Group, name topic.Name, op uint8) *apierror.Error {
	if fail := c.Require(session.Describing, name); fail != nil {
		return fail
	}

	// The result would tell the caller whether the group's filters match the record.
	if !seesWork(c.Subject(), g, name) {
		return c.Require(session.Subscribing, name)
	}

	// A dead letter is a copy of the record, in a topic that the caller may have chosen.
	writesCopy := op == protocol.RecordSetAside && g.Spec.DeadLetter != ""
	may := func(v policy.Verb) bool { return c.Subject().Decide(v, name).Allow }
	if writesCopy && !may(policy.Consume) && !may(policy.Manage) {
		if fail := c.Require(session.Subscribing, name); fail != nil {
			return fail
		}
	}
	return c.RequireOnQueue(name, g.Name)
}

// errUnchanged says why the leader has left a record alone.
func errUnchanged(view *state.View, g *groupstate.Group, m *protocol.RecordChange,
	r protocol.HeldRecord) *apierror.Error {
	at := topic.Offset(r.Offset)
	cursor, exists := view.Cursor(g.ID, topic.PartitionID(r.ID))
	why := "a worker is running it, or has just settled it"
	switch {
	case !exists || cursor.Settled(at):
		why = "the group has already settled it"
	case m.Op == protocol.RecordRetry && cursor.Attempt(at).Count == 0:
		why = "it does not wait for a retry"
	}

	place := fmt.Sprintf("%s/%d@%d", m.Topic, m.Partition, m.Offset)
	return apierror.Rejected(protocol.CodeConflict,
		fmt.Sprintf("record %s is unchanged, because %s; see: waxwing record status %[1]s", place, why))
}
