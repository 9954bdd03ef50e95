package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// schedule applies a Schedule.
func (sm *scheduleMachine) schedule(c schedule, e *Effects) Result {
	if c.key == [16]byte{} {
		return sm.scheduleRecord(&c, e)
	}

	// An idempotency key remembers the offsets of batches and a memo. So the record's id and due time are passed through
	// those two fields, and moved back afterwards.
	keyed := &PlainPublish{Key: c.key, Digest: c.digest, UntracedDigest: c.untracedDigest, Publish: c.Publish}
	r := sm.m.producers.deduplicate(keyed, false, func() Result {
		r := sm.scheduleRecord(&c, e)
		r.Batches = []BatchResult{{Offset: r.Offset}}
		r.Memo = uint64(r.DueMs)
		return r
	})
	if r.Status.Done() {
		r.Offset = r.Batches[0].Offset
		r.DueMs = int64(r.Memo)
	}

	r.Batches = nil
	r.Memo = 0
	return r
}

// scheduleRecord appends a record to the partition of the schedule, and indexes it by its due time. The result's Offset
// is the id of the scheduled record.
func (sm *scheduleMachine) scheduleRecord(c *schedule, e *Effects) Result {
	m := sm.m
	schedulePart := m.parts[m.next.SchedulePartition()]
	p := m.producers.beginPublish(&c.Publish)
	b := &c.Batches[0]

	// The sequence is checked first, so that a repeat gets its id even if the target is gone or a limit is reached by
	// now. The window is the one on the schedule, because the record is appended there.
	w := p.producer.window(m.next.SchedulePartition())
	if refusal := m.producers.checkSequence(&p, w, b); refusal != nil {
		r := refusal.result(nil, 0)
		if r.Status == StatusDuplicate {
			m.producers.native.touch(p.producer, m.next.timeMs)
			r.Offset = m.next.scheduleID(r.Offset)
			if s, waits := sm.ScheduledRecord(r.Offset); waits {
				r.DueMs = s.DueMs
			}
		}
		return r
	}

	target, refusal := m.producers.targetOf(b, nil)
	if refusal != nil {
		return refusal.result(target, 0)
	}

	by := c.Principal
	if c.dueMs == 0 {
		c.dueMs = m.next.timeMs + c.delayMs
	}
	if c.dueMs-m.next.timeMs > ScheduleAheadMax {
		return Result{Status: StatusInvalid, Text: "a record can be scheduled at most a year ahead"}
	}

	if r, ok := m.usage.scheduled.check(by, 1, m.limits.Scheduled, m.limits.PrincipalScheduled, LimitScheduled,
		"records that wait to be delivered"); !ok {
		return r
	}
	if r, ok := m.usage.scheduledBytes.check(by, len(b.Records), m.limits.ScheduledBytes,
		m.limits.PrincipalScheduledBytes, LimitScheduledBytes, "bytes of records that wait to be delivered"); !ok {
		return r
	}

	// The first scheduled record creates the partition, but only once nothing can refuse the record.
	if schedulePart == nil {
		schedulePart = sm.createSchedulePartition()
	}

	b.Info.MinTTLMs = 0 // The time to live begins only when the record is published.
	at := m.producers.append(schedulePart, &p, b, e)
	s := &Scheduled{ID: m.next.scheduleID(at), At: at, DueMs: c.dueMs, NextMs: c.dueMs, CreatedMs: m.next.timeMs,
		By: by, Bytes: len(b.Records), Target: target.id, credential: shareCredential(c.credential)}
	sm.putScheduled(s)
	m.usage.countScheduled(s, 1)
	return Result{Offset: s.ID, TimeMs: s.CreatedMs, Incarnation: schedulePart.incarnation, DueMs: c.dueMs}
}

// createSchedulePartition creates the topic of scheduled records. It is not reported as a change, because no client can
// see it.
func (sm *scheduleMachine) createSchedulePartition() *partition {
	m := sm.m
	t := &Topic{Name: scheduleTopic, Incarnation: m.topics.newIncarnation(), CreatedMs: m.next.timeMs,
		Spec: Spec{Partitions: 1}}
	m.topics.addPartitions(t)
	m.topics.putTopic(t)
	return m.parts[t.Partitions[0]]
}

// onPublishScheduled publishes a record, unless that was done before or the record was cancelled.
func (sm *scheduleMachine) onPublishScheduled(c *PublishScheduled, e *Effects) Result {
	s, ok := sm.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}

	sm.unschedule(s, e)
	target := sm.m.parts[s.Target] // It exists, because deleting a topic cancels its scheduled records.
	meta := batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, MinTTLMs: c.Info.MinTTLMs, Publisher: s.By,
		SPKI: c.SPKI, PolicyVersion: c.PolicyVersion, MaxEventMs: c.Info.MaxEventMs,
		Origin: &batch.Origin{Topic: string(target.name), Partition: target.index, Offset: s.ID, TimeMs: s.CreatedMs,
			Publisher: s.By, SPKI: c.SPKI, Reason: "scheduled"}}

	sm.m.store(target, &meta, c.Records, e)
	return Result{Offset: meta.BaseOffset, TimeMs: meta.TimeMs, Incarnation: target.incarnation}
}

func (sm *scheduleMachine) onCancelScheduled(c *CancelScheduled, e *Effects) Result {
	s, ok := sm.ScheduledRecord(c.ID)
	if !ok || c.By != "" && c.By != s.By {
		return notScheduled(c.ID)
	}
	if !sm.m.dryRun {
		sm.unschedule(s, e)
	}
	return Result{}
}

func (sm *scheduleMachine) onPostponeScheduled(c *PostponeScheduled, _ *Effects) Result {
	s, ok := sm.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}

	postponed := *s
	postponed.NextMs = c.NextMs
	postponed.Postponed = c.Reason
	sm.putScheduled(&postponed)
	return Result{}
}

func notScheduled(id topic.Offset) Result {
	return Result{Status: StatusNotFound,
		Text: fmt.Sprintf("there is no scheduled record %d: it was published or cancelled, or never existed", id)}
}

// unschedule removes a record from the schedule.
func (sm *scheduleMachine) unschedule(s *Scheduled, e *Effects) {
	sm.removeScheduled(s)
	sm.m.usage.countScheduled(s, -1)
	sm.m.segments.noteDeletion()
	sm.trimSchedule(e)
}

// lookupCost is about how many records of the schedule a pass visits in the time that it takes to remove one by its
// keys. It decides only the speed of a removal, not its result.
const lookupCost = 32

// unscheduleOrphans removes the records of a deleted topic from the schedule.
func (sm *scheduleMachine) unscheduleOrphans(t *Topic, e *Effects) {
	count := 0
	for _, id := range t.Partitions {
		count += int(sm.ScheduledFor(id))
	}
	if count == 0 {
		return
	}

	uncount := func(s *Scheduled) { sm.m.usage.countScheduled(s, -1) }
	if count*lookupCost < sm.ScheduleCount() {
		sm.removeFewScheduled(t.Partitions, uncount)
	} else {
		sm.removeManyScheduled(t.Partitions, uncount)
	}

	sm.trimSchedule(e)
}

// onRequeueScheduled appends a copy of a record that is still scheduled. A repeat appends another copy, which is
// harmless: only the newest copy is published.
func (sm *scheduleMachine) onRequeueScheduled(c *RequeueScheduled, e *Effects) Result {
	s, ok := sm.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}

	schedulePart := sm.m.parts[sm.m.next.SchedulePartition()]
	moved := *s
	moved.At = schedulePart.next
	sm.m.store(schedulePart, &batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, Publisher: s.By, SPKI: c.SPKI,
		PolicyVersion: c.PolicyVersion}, c.Records, e)
	sm.putScheduled(&moved)
	sm.trimSchedule(e)
	return Result{Offset: moved.At}
}

// trimSchedule raises the low offset of the schedule to the oldest record that is still scheduled.
func (sm *scheduleMachine) trimSchedule(e *Effects) {
	sm.m.topics.trim(sm.m.parts[sm.m.next.SchedulePartition()], math.MaxInt64, e)
}
