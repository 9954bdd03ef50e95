package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// schedule applies a Schedule.
func (m *Machine) schedule(body []byte, e *Effects) (Result, error) {
	c, err := decodeSchedule(body)
	if err != nil {
		return Result{}, err
	}
	if c.key == [16]byte{} {
		return m.scheduleRecord(&c, e), nil
	}

	r := m.once(&PlainPublish{Key: c.key, Digest: c.digest, Publish: c.Publish}, func() Result {
		r := m.scheduleRecord(&c, e)
		r.Batches = []BatchResult{{Offset: r.Offset}}
		r.Memo = uint64(r.DueMs)
		return r
	})
	if r.Status.Done() {
		r.Offset = r.Batches[0].Offset
		r.DueMs = int64(r.Memo)
	}

	r.Batches, r.Memo = nil, 0
	return r, nil
}

func (m *Machine) scheduleRecord(c *schedule, e *Effects) Result {
	home, p, b := m.parts[m.next.SchedulePartition()], m.beginPublish(&c.Publish), &c.Batches[0]
	if refusal := p.producer.window(m.next.SchedulePartition()).check(b); refusal != nil {
		r := refusal.result(nil, 0)
		if r.Status == StatusDuplicate {
			m.producers.touch(p.producer, m.next.timeMs)
			r.Offset = m.next.scheduleID(r.Offset)
			if s, waits := m.next.ScheduledRecord(r.Offset); waits {
				r.DueMs = s.DueMs
			}
		}
		return r
	}

	target, refusal := m.targetOf(b, nil)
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
	if home == nil {
		home = m.createSchedulePartition()
	}

	b.Info.MinTTLMs = 0 // the time to live begins when the record is published
	at := m.append(home, &p, b, e)
	s := &Scheduled{ID: m.next.scheduleID(at), At: at, DueMs: c.dueMs, NextMs: c.dueMs, CreatedMs: m.next.timeMs,
		By: by, Bytes: len(b.Records), Target: target.id}
	m.next.putScheduled(s)
	m.usage.schedule(s, 1)
	return Result{Offset: s.ID, TimeMs: s.CreatedMs, Incarnation: home.incarnation, DueMs: c.dueMs}
}

// createSchedulePartition creates the topic of scheduled records. It is not reported as a change, because no client can
// see it.
func (m *Machine) createSchedulePartition() *partition {
	t := &Topic{Name: scheduleTopic, Incarnation: m.next.nextIncarnation, CreatedMs: m.next.timeMs,
		Spec: Spec{Partitions: 1}}
	m.next.nextIncarnation++
	m.grow(t)
	m.next.putTopic(t)
	return m.parts[t.Partitions[0]]
}

// onPublishScheduled publishes a record, unless that was done before or the record was cancelled.
func (m *Machine) onPublishScheduled(c *PublishScheduled, e *Effects) Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}

	m.unschedule(s, e)
	target := m.parts[s.Target]
	meta := batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, MinTTLMs: c.Info.MinTTLMs, Publisher: s.By,
		SPKI: c.SPKI, PolicyVersion: c.PolicyVersion, MaxEventMs: c.Info.MaxEventMs,
		Origin: &batch.Origin{Topic: string(target.name), Partition: target.index, Offset: s.ID, TimeMs: s.CreatedMs,
			Publisher: s.By, SPKI: c.SPKI, Reason: "scheduled"}}

	m.store(target, &meta, c.Records, e)
	return Result{Offset: meta.BaseOffset, TimeMs: meta.TimeMs, Incarnation: target.incarnation}
}

func (m *Machine) onCancelScheduled(c *CancelScheduled, e *Effects) Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok || c.By != "" && c.By != s.By {
		return notScheduled(c.ID)
	}
	if !m.trial {
		m.unschedule(s, e)
	}
	return Result{}
}

func (m *Machine) onPostponeScheduled(c *PostponeScheduled, _ *Effects) Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}
	held := *s
	held.NextMs = c.NextMs
	held.Postponed = c.Reason
	m.next.putScheduled(&held)
	return Result{}
}

func notScheduled(id topic.Offset) Result {
	return Result{Status: StatusNotFound,
		Text: fmt.Sprintf("there is no scheduled record %d: it was published or cancelled, or never existed", id)}
}

// unschedule removes a record from the schedule.
func (m *Machine) unschedule(s *Scheduled, e *Effects) {
	m.next.removeScheduled(s)
	m.usage.schedule(s, -1)
	m.noteDeletion()
	m.trimSchedule(e)
}

// unscheduleOrphans removes the records of deleted topics from the schedule.
func (m *Machine) unscheduleOrphans(e *Effects) {
	var orphans []*Scheduled
	for s := range m.next.scheduled.all() {
		if m.parts[s.Target] == nil {
			orphans = append(orphans, s)
		}
	}
	for _, s := range orphans {
		m.unschedule(s, e)
	}
}

// onRequeueScheduled appends a copy of a scheduled record, unless that was done before or the record is no longer
// scheduled.
func (m *Machine) onRequeueScheduled(c *RequeueScheduled, e *Effects) Result {
	s, ok := m.next.ScheduledRecord(c.ID)
	if !ok {
		return notScheduled(c.ID)
	}

	home := m.parts[m.next.SchedulePartition()]
	moved := *s
	moved.At = home.next
	m.store(home, &batch.Meta{Flags: c.Info.Flags, Count: c.Info.Count, Publisher: s.By, SPKI: c.SPKI,
		PolicyVersion: c.PolicyVersion}, c.Records, e)
	m.next.putScheduled(&moved)
	m.trimSchedule(e)
	return Result{Offset: moved.At}
}

// trimSchedule raises the low offset of the schedule to the oldest record that is still scheduled.
func (m *Machine) trimSchedule(e *Effects) {
	m.trim(m.parts[m.next.SchedulePartition()], math.MaxInt64, e)
}
