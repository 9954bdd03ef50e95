package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (m *Machine) onCreateTopic(c *CreateTopic, e *Effects) Result {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	spec := c.Spec
	if err := cmp.Or(setting.Topic.Complete(&spec, m.next.clusterVersion), m.checkTiered(c.Name, nil, &spec)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}
	if t, ok := m.next.Topic(c.Name); ok {
		return existing(t, spec, c.IfNotExists)
	}
	if r, ok := m.room(c.By, 1, c.TopicsMax, spec.Partitions, c.PartitionsMax, spec.Partitions); !ok || m.trial {
		return r
	}

	t := &Topic{
		Name:        c.Name,
		Incarnation: m.next.nextIncarnation,
		CreatedMs:   m.next.timeMs,
		CreatedBy:   c.By,
		Spec:        spec,
	}

	m.next.nextIncarnation++
	m.grow(t)
	m.setTopic(t, e)
	m.next.generation++
	return Result{Status: StatusOK, Created: true, Incarnation: t.Incarnation, Topic: t}
}

func (m *Machine) onCreateTopics(c *CreateTopics, e *Effects) Result {
	one := CreateTopic{IfNotExists: true, By: c.By, TopicsMax: c.TopicsMax, PartitionsMax: c.PartitionsMax}
	created := make([]topic.Offset, 0, len(c.Names))
	var result Result
	for i := range c.Names {
		one.Name = c.Names[i]
		one.Spec = c.Specs[i]
		switch r := m.onCreateTopic(&one, e); {
		case r.Status != StatusOK:
			if result.Status == StatusOK {
				result = r
			}
		case r.Created:
			created = append(created, topic.Offset(i))
		case r.Topic == nil: // a trial would create it, so the command is not in vain
			return r
		}
	}

	result.Offsets = created
	return result
}

// existing answers a command that creates a topic which exists.
func existing(t *Topic, want Spec, ifNotExists bool) Result {
	r := Result{Status: StatusOK, Incarnation: t.Incarnation, Topic: t}
	if !ifNotExists && t.Spec != want {
		r.Status = StatusExists
		r.Text = fmt.Sprintf("topic %s exists with other settings; alter it, or create it only if it does not exist",
			t.Name)
	}
	return r
}

// onAlterTopic applies the change to a copy of the topic.
func (m *Machine) onAlterTopic(c *AlterTopic, e *Effects) Result {
	old, r, ok := m.lookup(c.Name, c.Incarnation)
	if !ok {
		return r
	}

	t := *old
	spec, err := setting.Topic.Alter(&old.Spec, &c.Spec, c.Reset, m.next.clusterVersion)
	t.Spec = spec
	have := uint32(len(old.Partitions))
	if err == nil && spec.Queue && !old.Spec.Queue {
		err = m.checkNewQueue(old)
	}

	err = cmp.Or(err, m.checkTiered(t.Name, t.Partitions, &t.Spec))
	if err := cmp.Or(err, setting.CheckPartitions(t.Name, have, &t.Spec)); err != nil {
		r.Status, r.Text = StatusInvalid, err.Error()
		return r
	}
	if t.Spec == old.Spec {
		r.Topic = old
		return r
	}

	if t.Spec.Partitions > have {
		if r, ok := m.room(old.CreatedBy, 0, 0, t.Spec.Partitions-have, c.PartitionsMax, t.Spec.Partitions); !ok || m.trial {
			return r
		}
		m.grow(&t)
		t.AddedMs = slices.Concat(t.AddedMs, slices.Repeat([]int64{m.next.timeMs}, int(t.Spec.Partitions-have)))
		m.next.generation++
	}

	m.setTopic(&t, e)
	r.Topic = &t
	return r
}

func (m *Machine) onDeleteTopic(c *DeleteTopic, e *Effects) Result {
	t, r, ok := m.lookup(c.Name, c.Incarnation)
	if !ok || m.trial {
		return r
	}

	m.dropCommittedOffsets(t)
	attacher{m}.followTopic(t.Name, false)
	m.next.topics.delete(t.Name)
	m.next.incarnations.set(t.Incarnation, nil)
	m.usage.topics.add(t.CreatedBy, -1)
	m.usage.partitions.add(t.CreatedBy, -len(t.Partitions))
	m.flushCursors()
	cursors := m.next.cursors // as they were, to walk through
	m.next.cursors.freeze()

	for _, id := range t.Partitions {
		m.producers.dropPartition(m.parts[id])
		delete(m.parts, id)
		m.next.parts.delete(id)
		m.next.nextOffsets.set(id, 0)

		// also the groups' cursors in it
		for key, c := range cursors.entries(cursorKey{partition: id}.inTree()) {
			if readCursorKey(key).partition != id {
				break
			}
			m.usage.forget(readCursorKey(key), c)
			m.next.cursors.delete(key)
		}
	}

	m.next.generation++
	m.noteDeletion()
	m.unscheduleOrphans(e)
	e.Dropped = append(e.Dropped, t.Partitions...)
	e.Change |= ChangedTopics
	return r
}

// lookup finds the topic that a command names. If ok is false, r is the answer; otherwise r is an OK that the caller
// completes.
func (m *Machine) lookup(name topic.Name, want topic.Incarnation) (t *Topic, r Result, ok bool) {
	t, ok = m.next.Topic(name)
	if !ok {
		return nil, Result{Status: StatusNotFound, Text: fmt.Sprintf("no topic %q", name)}, false
	}
	r.Incarnation = t.Incarnation
	if want != 0 && want != t.Incarnation {
		r.Status = StatusRecreated
		r.Text = fmt.Sprintf("topic %s was deleted and recreated", name)
		return nil, r, false
	}
	return t, r, true
}

// room checks the limits before an identity gets topics and partitions. perTopic is the number of partitions that one
// topic would have. The tighter limit of the proposer's and the machine's counts.
func (m *Machine) room(by string, topics int, topicsMax uint64, partitions uint32, partitionsMax uint64,
	perTopic uint32) (Result, bool) {
	all := tighter(m.limits.Topics, topicsMax)
	if r, ok := m.usage.topics.check(by, topics, all, half(all), LimitTopics, "topics"); !ok {
		return r, false
	}
	if int64(perTopic) > int64(m.limits.TopicPartitions) {
		return full(LimitPartitions, "at most %d partitions in a topic", m.limits.TopicPartitions), false
	}
	all = tighter(m.limits.Partitions, partitionsMax)
	return m.usage.partitions.check(by, int(partitions), all, half(all), LimitPartitions, "partitions in all topics")
}

// tighter returns the smaller limit; 0 means no limit.
func tighter(ours int, theirs uint64) int {
	if theirs == 0 || theirs > uint64(ours) {
		return ours
	}
	return int(theirs)
}

// grow creates the partitions that t lacks. They count towards the limits of the identity that created the topic.
func (m *Machine) grow(t *Topic) {
	if len(t.Partitions) == 0 {
		m.usage.topics.add(t.CreatedBy, 1)
	}

	m.usage.partitions.add(t.CreatedBy, int(t.Spec.Partitions)-len(t.Partitions))
	ids := make([]topic.PartitionID, len(t.Partitions), t.Spec.Partitions)
	copy(ids, t.Partitions)
	for uint32(len(ids)) < t.Spec.Partitions {
		part := &partition{
			id:          m.next.nextPartition,
			incarnation: t.Incarnation,
			name:        t.Name,
			index:       uint32(len(ids)),
		}

		m.next.nextPartition++
		m.parts[part.id] = part
		m.next.parts.set(part.id, part.snapshot())
		ids = append(ids, part.id)
	}

	t.Partitions = ids
}

// setTopic stores t in the catalog.
func (m *Machine) setTopic(t *Topic, e *Effects) {
	m.next.putTopic(t)
	attacher{m}.followTopic(t.Name, t.Spec.Queue)
	e.Change |= ChangedTopics
}
