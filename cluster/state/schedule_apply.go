package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// onSchedule applies a Schedule.
func (m *Machine) onSchedule(c schedule, e *apply.Effects) apply.Result {
	if c.key == [16]byte{} {
		return m.scheduleRecord(&c, e)
	}

	// An idempotency key remembers the offsets of batches and a memo. So the record's id and due time are passed through
	// those two fields, and moved back afterwards.
	keyed := &producerstate.PlainPublish{Key: c.key, Digest: c.digest, UntracedDigest: c.untracedDigest,
		Publish: c.Publish}
	r := m.producers.Deduplicate(keyed, false, func() apply.Result {
		r := m.scheduleRecord(&c, e)
		r.Batches = []apply.BatchResult{{Offset: r.Offset}}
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
func (m *Machine) scheduleRecord(c *schedule, e *apply.Effects) apply.Result {
	schedulePart := m.topics.Find(m.next.SchedulePartition())
	b := &c.Batches[0]

	// The sequence is checked first, so that a repeat gets its id even if the target is gone or a limit is reached by
	// now. The window is the one on the schedule, because the record is appended there.
	if refusal := m.producers.CheckDiverted(&c.Publish, m.next.SchedulePartition()); refusal != nil {
		r := producerstate.ResultOfBatch(refusal, nil, 0)
		if r.Status == apply.StatusDuplicate {
			r.Offset = m.next.scheduleID(r.Offset)
			if s, waits := m.next.ScheduledRecord(r.Offset); waits {
				r.DueMs = s.DueMs
			}
		}
		return r
	}

	target, refusal := m.producers.TargetOf(b)
	if refusal != nil {
		return producerstate.ResultOfBatch(refusal, target, 0)
	}

	by := c.Principal
	if c.dueMs == 0 {
		c.dueMs = m.next.TimeMs() + c.delayMs
	}
	if c.dueMs-m.next.TimeMs() > ScheduleAheadMax {
		return apply.Result{Status: apply.StatusInvalid, Text: "a record can be scheduled at most a year ahead"}
	}

	if r, ok := m.schedule.CheckRoom(by, len(b.Records)); !ok {
		return r
	}

	// The first scheduled record creates the partition, but only once nothing can refuse the record.
	if schedulePart == nil {
		schedulePart = m.createSchedulePartition()
	}

	b.Info.MinTTLMs = 0 // The time to live begins only when the record is published.
	at := m.producers.AppendDiverted(&c.Publish, schedulePart, e)
	s := &schedulestate.Scheduled{ID: m.next.scheduleID(at), At: at, DueMs: c.dueMs, NextMs: c.dueMs,
		CreatedMs: m.next.TimeMs(), By: by, Bytes: len(b.Records), Target: target.ID()}
	m.schedule.Add(s, c.credential)
	return apply.Result{Offset: s.ID, TimeMs: s.CreatedMs, Incarnation: schedulePart.Incarnation(), DueMs: c.dueMs}
}

// createSchedulePartition creates the topic of scheduled records. It is not reported as a change, because no client can
// see it.
func (m *Machine) createSchedulePartition() *topicstate.LivePartition {
	t := &topicstate.Topic{Name: topicstate.ScheduleTopic, Incarnation: m.topics.NewIncarnation(),
		CreatedMs: m.next.TimeMs(), Spec: protocol.TopicSpec{Partitions: 1}}
	m.addPartitions(t)
	m.topics.PutTopic(t)
	return m.topics.Find(t.Partitions[0])
}

// onPublishScheduled publishes a record, unless that was done before or the record was cancelled.
func (m *Machine) onPublishScheduled(c *PublishScheduled, e *apply.Effects) apply.Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok {
		return schedulestate.NotScheduled(c.ID)
	}

	m.unschedule(s, e)
	target := m.topics.Find(s.Target) // It exists, because deleting a topic cancels its scheduled records.
	meta := batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, MinTTLMs: c.Info.MinTTLMs, Publisher: s.By,
		SPKI: c.SPKI, PolicyVersion: c.PolicyVersion, MaxEventMs: c.Info.MaxEventMs,
		Origin: &batch.Origin{Topic: string(target.Topic()), Partition: target.Index(), Offset: s.ID, TimeMs: s.CreatedMs,
			Publisher: s.By, SPKI: c.SPKI, Reason: "scheduled"}}

	e.Appends = append(e.Appends, m.topics.Store(target, &meta, c.Records))
	return apply.Result{Offset: meta.BaseOffset, TimeMs: meta.TimeMs, Incarnation: target.Incarnation()}
}

func (m *Machine) onCancelScheduled(c *schedulestate.CancelScheduled, e *apply.Effects) apply.Result {
	s, r := m.next.CheckCancel(c)
	if s != nil {
		m.unschedule(s, e)
	}
	return r
}

// unschedule removes a record from the schedule.
func (m *Machine) unschedule(s *schedulestate.Scheduled, e *apply.Effects) {
	m.schedule.Remove(s)
	m.segments.NoteDeletion()
	m.trimSchedule(e)
}

// onRequeueScheduled appends a copy of a record that is still scheduled. A repeat appends another copy, which is
// harmless: only the newest copy is published.
func (m *Machine) onRequeueScheduled(c *RequeueScheduled, e *apply.Effects) apply.Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok {
		return schedulestate.NotScheduled(c.ID)
	}

	schedulePart := m.topics.Find(m.next.SchedulePartition())
	meta := batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, Publisher: s.By, SPKI: c.SPKI,
		PolicyVersion: c.PolicyVersion}
	e.Appends = append(e.Appends, m.topics.Store(schedulePart, &meta, c.Records))

	m.schedule.Move(s, meta.BaseOffset)
	m.trimSchedule(e)
	return apply.Result{Offset: meta.BaseOffset}
}

// trimSchedule raises the low offset of the schedule to the oldest record that is still scheduled.
func (m *Machine) trimSchedule(e *apply.Effects) {
	m.trim(m.topics.Find(m.next.SchedulePartition()), math.MaxInt64, e)
}

// fitsSchedule reports whether a restored record is stored in the schedule, and has a target and a valid id.
func (m *Machine) fitsSchedule(s *schedulestate.Scheduled) bool {
	part := m.topics.Find(m.next.SchedulePartition())
	stored := part != nil && s.At >= part.Low() && s.At < part.Next()

	// A requeued record keeps its id and moves to a higher offset, so an id is never ahead of its offset.
	return stored && !field.IsFutureID(s.ID, m.next.scheduleID(s.At)+1) && m.topics.Find(s.Target) != nil
}
