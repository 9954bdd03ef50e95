package manage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// deadPagesMax limits the pages of dead records that one RECORD_GET searches, over all groups.
const deadPagesMax = 64

// recordInquiry finds the state of one record in each group.
type recordInquiry struct {
	caller *session.Caller
	view   *state.View
	part   topicstate.Partition
	offset topic.Offset

	// What reading the record has shown.
	isReadable bool
	isHidden   bool // It is a dead letter from a topic that the caller may not read.
	isRemoved  bool // The offset has no record for readers: it was compacted, erased or aborted.
	headers    batch.Headers
	expiresMs  int64 // 0 if it has no time to live

	leases    map[topic.GroupID]protocol.FoundLease
	deadPages int
}

// GetRecordStatus returns the state of a record in each group that consumes its topic, and that the caller may
// describe.
func GetRecordStatus(c *session.Caller, m *protocol.RecordGet) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	part, fail := partitionOfRecord(view, topic.Name(m.Topic), m.Partition, m.Offset)
	if fail != nil {
		return nil, fail
	}
	if fail := c.After(view.Applied()); fail != nil { // The state shows a record before the store can read it.
		return nil, fail
	}

	q := &recordInquiry{caller: c, view: view, part: part, offset: topic.Offset(m.Offset)}
	if fail := q.read(); fail != nil {
		return nil, fail
	}

	groups, more := q.groups()
	find := &protocol.LeaseFind{ID: uint64(part.ID), Offset: m.Offset}
	for _, g := range groups {
		if g.Native != nil && !q.cursor(g.Native).Settled(q.offset) {
			find.Groups = append(find.Groups, uint64(g.Native.ID))
		}
	}
	if len(find.Groups) > 0 {
		if q.leases, fail = c.Node.Groups.FindLeases(c.Context(), find); fail != nil {
			return nil, fail
		}
	}

	status := &protocol.RecordStatus{More: more}
	for _, g := range groups {
		if g.Kafka != nil {
			status.Groups = append(status.Groups, q.inKafkaGroup(g.Kafka))
		} else {
			status.Groups = append(status.Groups, q.inNativeGroup(g.Native))
		}
	}
	return status, nil
}

// partitionOfRecord returns the partition of an offset that exists or has existed.
func partitionOfRecord(view *state.View, name topic.Name, index uint32, offset int64) (topicstate.Partition,
	*apierror.Error) {
	notFound := func(format string, args ...any) (topicstate.Partition, *apierror.Error) {
		return topicstate.Partition{}, apierror.Rejected(protocol.CodeNotFound, fmt.Sprintf(format, args...))
	}

	t, ok := view.Topic(name)
	switch {
	case !ok:
		return notFound("topic %s does not exist", name)
	case int(index) >= len(t.Partitions):
		return notFound("topic %s has no partition %d", name, index)
	}

	part, _ := view.Partition(t.Partitions[index])
	if offset < 0 || topic.Offset(offset) >= part.Next {
		return notFound("%s/%d has no offset %d; its next offset is %d", name, index, offset, part.Next)
	}
	return part, nil
}

// read looks at the record, if the caller may read it and it still exists.
func (q *recordInquiry) read() *apierror.Error {
	reader := q.caller.NewReader(policy.Consume)
	if !reader.May(q.part.Topic) {
		reader = q.caller.NewReader(policy.Subscribe)
	}
	if !reader.May(q.part.Topic) || q.offset < q.part.Low || q.offset >= q.view.Stable(q.part.ID) {
		return nil
	}

	ctx, cancel := q.caller.BucketContext()
	defer cancel()
	memory := q.caller.ReadReservation(group.OneBatch)
	defer memory.Release()

	reader.OffsetsOnly = true
	stored, _, fail := reader.ReadWaiting(ctx, q.part.ID, q.offset, group.OneBatch, memory)
	if errors.Is(fail, session.ErrTrimmed) {
		return nil
	}

	q.isHidden = len(reader.Hidden) > 0
	if fail != nil || q.isHidden {
		return fail
	}

	records := group.RecordReader{Load: func(topic.PartitionID, topic.Offset, []byte) ([]byte, error) {
		return stored, nil
	}}
	b, raw, err := records.At(q.part.ID, q.offset)
	if len(stored) == 0 || errors.Is(err, group.ErrCompacted) {
		q.isRemoved = true
		return nil
	}
	if err != nil {
		return reader.Corrupt(err)
	}

	var r batch.Record
	encoded := batch.Records(raw)
	q.isReadable = encoded.Next(&r)
	q.headers = r.Headers
	if r.TTL > 0 {
		q.expiresMs = b.TimeMs + r.TTL.Milliseconds()
	}
	return nil
}

// groups returns the first groups in which the caller may see the record's state.
func (q *recordInquiry) groups() (groups []anyGroup, more bool) {
	subject := q.caller.Subject()
	for name, g := range allGroups(q.view, "") {
		var isShown bool
		if g.Kafka != nil {
			_, isShown = g.Kafka.Offset(q.part.ID)
		} else {
			revealsHeaders := q.isHidden && len(g.Native.Spec.Filters) > 0
			isShown = g.Native.Spec.Matches(q.part.Topic) && seesWork(subject, g.Native, q.part.Topic) && !revealsHeaders
		}

		if !isShown || !session.DescribingGroup.Decide(subject, name).Allow {
			continue
		}
		if len(groups) == protocol.RecordGroupsMax {
			return groups, true
		}
		groups = append(groups, g)
	}
	return groups, false
}

func (q *recordInquiry) cursor(g *groupstate.Group) *groupstate.Cursor {
	cursor, _ := q.view.Cursor(g.ID, q.part.ID)
	return cursor
}

func (q *recordInquiry) isExpired() bool {
	return q.expiresMs != 0 && q.expiresMs <= q.caller.Node.Replica.LogTimeMs()
}

func (q *recordInquiry) inKafkaGroup(g *groupstate.KafkaGroup) protocol.RecordInGroup {
	committed, _ := g.Offset(q.part.ID)
	r := protocol.RecordInGroup{Group: string(g.Name), Kafka: true,
		Detail: fmt.Sprintf("The committed offset is %d.", committed.Offset)}
	switch {
	case q.view.KafkaCursor(committed).Settled(q.offset):
		r.State = protocol.RecordFinished
	case q.offset < q.part.Low:
		r.State = protocol.RecordLost
	case q.isExpired():
		r.State = protocol.RecordExpired
	default:
		r.State = protocol.RecordWaiting
	}
	return r
}

func (q *recordInquiry) inNativeGroup(g *groupstate.Group) protocol.RecordInGroup {
	cursor := q.cursor(g)
	r := protocol.RecordInGroup{Group: string(g.Name)}
	switch {
	case q.isReadable && !group.Matches(g.Spec.Filters, q.headers):
		r.State = protocol.RecordSkipped
		r.Detail = "The group's filters leave it out."
	case !cursor.Settled(q.offset):
		q.describeUnsettled(&r, g, cursor)
	default:
		q.describeSettled(&r, g, cursor)
	}

	// An error may quote the record.
	subject := q.caller.Subject()
	if q.isHidden || !subject.DecideGroup(g.Name).Allow || !subject.Decide(policy.Consume, q.part.Topic).Allow {
		r.Error = ""
	}
	return r
}

func (q *recordInquiry) describeUnsettled(r *protocol.RecordInGroup, g *groupstate.Group, cursor *groupstate.Cursor) {
	past := cursor.Attempt(q.offset)
	r.Attempts = past.Counted(past.Count)
	r.Error = past.Reason

	switch l, isLeased := q.leases[g.ID]; {
	case isLeased:
		r.State = protocol.RecordRunning
		r.Attempts = past.Counted(l.Attempt)
		r.Time = time.Now().Add(-time.Duration(l.AgeMs) * time.Millisecond).Truncate(time.Millisecond).UTC()
		r.Identity, r.Address, r.Node = l.Identity, l.Address, l.Node
	case past.Count > 0:
		r.State = protocol.RecordRetrying
		r.Time = codec.TimeOf(past.DueMs)
		if r.Attempts == 0 {
			r.Detail = "It was postponed, and has not failed."
		}
		if past.DueMs <= q.caller.Node.Replica.LogTimeMs() {
			r.Detail = strings.TrimSpace(r.Detail + " It is due now.")
		}
	case q.isRemoved:
		r.State = protocol.RecordSkipped
		r.Detail = "Readers get no record at this offset."
	case q.isExpired() && !cursor.Redelivered(q.offset):
		r.State = protocol.RecordExpired
		r.Time = codec.TimeOf(q.expiresMs)
	default:
		r.State = protocol.RecordWaiting
	}

	if g.Paused && (r.State == protocol.RecordWaiting || r.State == protocol.RecordRetrying) {
		r.Detail = strings.TrimSpace(r.Detail + " The group is paused.")
	}
}

func (q *recordInquiry) describeSettled(r *protocol.RecordInGroup, g *groupstate.Group, cursor *groupstate.Cursor) {
	dead, listed := q.findDead(g, cursor)
	switch {
	case dead != nil:
		r.State = protocol.RecordDead
		r.Attempts, r.Time, r.Error = dead.Attempts, dead.Died, dead.Reason
		return
	case q.offset < cursor.Start():
		r.State = protocol.RecordSkipped
		r.Detail = "The group has started after it."
		return
	}

	outcomes := q.possibleOutcomes(g, cursor, listed)
	if len(outcomes) == 1 {
		r.State = outcomes[0].state
		return
	}

	var texts []string
	for _, o := range outcomes {
		texts = append(texts, o.text)
	}
	r.State = protocol.RecordSettled
	r.Detail = "It " + strings.Join(texts, ", or ") + "."
}

// outcome is one way in which a record may have been settled.
type outcome struct {
	state protocol.RecordState
	text  string
}

// possibleOutcomes rules out what the record and the partition's counters can. A cursor has one bit for each settled
// record, so nothing else says how it was settled. listed is the number of dead records that are known to be others.
func (q *recordInquiry) possibleOutcomes(g *groupstate.Group, cursor *groupstate.Cursor,
	listed uint64) (outcomes []outcome) {
	add := func(isPossible bool, state protocol.RecordState, text string) {
		if isPossible {
			outcomes = append(outcomes, outcome{state, text})
		}
	}

	skipped := cursor.Skipped
	isUnread := !q.isReadable
	add(cursor.Dead > listed+cursor.Replays, protocol.RecordDead, "is dead or was purged")
	add(skipped.Expired > 0 && (isUnread || q.isExpired()), protocol.RecordExpired, "expired")
	add(isUnread && skipped.Filtered+skipped.Removed > 0, protocol.RecordSkipped, "was filtered out or removed")
	add(cursor.Lost > 0 && q.offset < q.part.Low, protocol.RecordLost, "was deleted before the group had finished it")

	// A reset keeps the counters, so they then say nothing about the offsets that are settled now.
	settled := uint64(cursor.AckFloor-cursor.Start()) + cursor.SettledCount() + cursor.Replays
	unfinished := cursor.Dead + cursor.Lost + skipped.Expired + skipped.Filtered + skipped.Removed
	add(g.Resets > 0, protocol.RecordSkipped, "was skipped by a reset")
	if settled > unfinished || g.Resets > 0 || len(outcomes) == 0 {
		outcomes = slices.Insert(outcomes, 0, outcome{protocol.RecordFinished, "was finished"})
	}
	return outcomes
}

// findDead looks for the record among the group's dead records. If it is not there, listed is how many others of its
// partition were seen.
func (q *recordInquiry) findDead(g *groupstate.Group, cursor *groupstate.Cursor) (_ *protocol.DeadRecord,
	listed uint64) {
	for at, parked := range cursor.ParkedFrom(q.offset) {
		if at == q.offset {
			return &protocol.DeadRecord{Attempts: parked.Count, Died: codec.TimeOf(parked.AtMs), Reason: parked.Reason}, 0
		}
		break
	}

	listed = uint64(cursor.ParkedCount())
	letters, ok := q.view.Topic(g.Spec.DeadLetterTopic())
	if !ok || cursor.Dead == listed || !session.Consuming.Decide(q.caller.Subject(), g.Name).Allow {
		return nil, listed
	}

	m := &protocol.DeadList{Group: string(g.Name), ID: uint64(letters.Partitions[0])}
	for more := true; more && q.deadPages < deadPagesMax; q.deadPages++ {
		response, fail := ListDeadRecords(q.caller, m)
		if fail != nil {
			break // The record then counts as possibly dead.
		}

		page := response.(*protocol.DeadRecords)
		for i, d := range page.Records {
			isHere := d.Item.DeadLetterID != 0 && d.Topic == string(q.part.Topic) && d.Partition == q.part.Index
			if !isHere || q.isOfEarlierTopic(&d) {
				continue
			}
			if topic.Offset(d.Offset) == q.offset {
				return &page.Records[i], 0
			}
			listed++
		}

		m.ID, m.Offset, more = page.ID, page.Offset, page.More
	}
	return nil, listed
}

// isOfEarlierTopic reports whether a dead letter comes from a removed topic with the same name.
func (q *recordInquiry) isOfEarlierTopic(d *protocol.DeadRecord) bool {
	t, _ := q.view.Topic(q.part.Topic)
	return d.Died.UnixMilli() < t.CreatedMs
}
