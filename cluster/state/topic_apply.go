package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// onCreateTopic creates a topic with a new incarnation, which distinguishes it from deleted topics of the same name.
func (tm *topicMachine) onCreateTopic(c *CreateTopic, e *Effects) Result {
	m := tm.m
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	// The defaults are filled in first, because an existing topic is compared with the complete settings.
	spec := c.Spec
	err := setting.Topic.Complete(&spec, m.next.clusterVersion)
	if err := cmp.Or(err, m.tier.checkTiered(c.Name, nil, &spec)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	// An existing topic is handled before the limits, so that a repeat succeeds even at the limit.
	if t, ok := tm.Topic(c.Name); ok {
		return resultForExisting(t, spec, c.IfNotExists)
	}
	if err := m.next.CheckReserved(c.Name); err != nil {
		return Result{Status: StatusConflict, Text: err.Error()}
	}

	r, ok := tm.checkTopicLimits(c.By, 1, c.TopicsMax, spec.Partitions, c.PartitionsMax, spec.Partitions)
	if !ok || m.dryRun {
		return r
	}

	t := &Topic{
		Name:        c.Name,
		Incarnation: tm.newIncarnation(),
		CreatedMs:   m.next.timeMs,
		CreatedBy:   c.By,
		Spec:        spec,
	}

	tm.addPartitions(t)
	tm.setTopic(t, e)
	tm.nextGeneration(partitionsAdded(t, 0))
	return Result{Status: StatusOK, Created: true, Incarnation: t.Incarnation, Topic: t}
}

func (tm *topicMachine) onCreateTopics(c *CreateTopics, e *Effects) Result {
	one := CreateTopic{IfNotExists: true, By: c.By, TopicsMax: c.TopicsMax, PartitionsMax: c.PartitionsMax}
	created := make([]topic.Offset, 0, len(c.Names))
	var result Result
	for i := range c.Names {
		one.Name = c.Names[i]
		one.Spec = c.Specs[i]
		switch r := tm.onCreateTopic(&one, e); {
		case r.Status != StatusOK:
			if result.Status == StatusOK {
				result = r
			}
		case r.Created:
			created = append(created, topic.Offset(i))
		case r.Topic == nil: // A dry run would create this topic, so the command is worth proposing.
			return r
		}
	}

	result.Offsets = created
	return result
}

// resultForExisting answers a command that creates a topic which exists already.
func resultForExisting(t *Topic, want Spec, ifNotExists bool) Result {
	// A service that creates its topic at every start must go on working after an operator has protected the topic.
	want.Protected = want.Protected || t.Spec.Protected

	r := Result{Status: StatusOK, Incarnation: t.Incarnation, Topic: t}
	if !ifNotExists && t.Spec != want {
		r.Status = StatusExists
		r.Text = fmt.Sprintf("topic %s exists with other settings; alter it, or create it only if it does not exist",
			t.Name)
	}
	return r
}

// onAlterTopic changes the settings of a topic, and adds partitions if their number grows. It changes a copy, because
// views share the old topic.
func (tm *topicMachine) onAlterTopic(c *AlterTopic, e *Effects) Result {
	m := tm.m
	old, r, ok := tm.findTopic(c.Name, c.Incarnation)
	if !ok {
		return r
	}

	t := *old
	spec, err := setting.Topic.Alter(&old.Spec, &c.Spec, c.Reset, m.next.clusterVersion)
	t.Spec = spec
	have := uint32(len(old.Partitions))
	becomesQueue := spec.Queue && !old.Spec.Queue
	if err == nil && becomesQueue {
		err = m.queues.checkNewQueue(old)
	}

	err = cmp.Or(err, m.tier.checkTiered(t.Name, t.Partitions, &t.Spec))
	if err := cmp.Or(err, setting.CheckPartitions(t.Name, have, &t.Spec)); err != nil {
		r.Status = StatusInvalid
		r.Text = err.Error()
		return r
	}

	if err := (protector{m}).checkSettings(old, &t.Spec); err != nil {
		return protectionRefusal(err)
	}

	// A repeat changes nothing, and wakes no watcher.
	if t.Spec == old.Spec {
		r.Topic = old
		return r
	}

	// New partitions count towards the limits of the topic's creator, not of the caller.
	if t.Spec.Partitions > have {
		added := t.Spec.Partitions - have
		if r, ok := tm.checkTopicLimits(old.CreatedBy, 0, 0, added, c.PartitionsMax, t.Spec.Partitions); !ok || m.dryRun {
			return r
		}

		tm.addPartitions(&t)
		t.AddedMs = slices.Concat(t.AddedMs, slices.Repeat([]int64{m.next.timeMs}, int(added)))
		tm.nextGeneration(partitionsAdded(&t, have))
	}

	if becomesQueue && !m.dryRun {
		m.queues.keepFormerDeadJobs(old)
	}
	if old.Spec.Queue && !spec.Queue && !m.dryRun {
		m.queues.forgetSettledLetters(old)
	}

	m.next.kafkaLeaders.noteAlteredTopic(old, &t)
	tm.setTopic(&t, e)
	r.Topic = &t
	return r
}

func (tm *topicMachine) onDeleteTopic(c *DeleteTopic, e *Effects) Result {
	t, r, ok := tm.findTopic(c.Name, c.Incarnation)
	if !ok {
		return r
	}
	if err := (protector{tm.m}).checkRemoval(t); err != nil {
		return protectionRefusal(err)
	}
	if tm.m.dryRun {
		return r
	}

	tm.removeTopic(t, e)
	return r
}

// removeTopic removes a topic with the offsets, attachments, windows, cursors and scheduled records that refer to it.
// Storage learns from the effects that it may delete the records.
func (tm *topicMachine) removeTopic(t *Topic, e *Effects) {
	m := tm.m
	for _, id := range t.Partitions {
		m.queues.loseDeadJobs(m.parts[id], m.parts[id].next)
	}

	m.kafkaGroups.dropCommittedOffsets(t)
	m.queues.followTopic(t.Name, false)
	btree.Delete(&tm.topics, t.Name)
	tm.unindexTopic(t)
	m.imports.forgetTopic(t)
	setByID(&tm.incarnations, t.Incarnation, nil)
	m.usage.topics.add(t.CreatedBy, -1)
	m.usage.partitions.add(t.CreatedBy, -len(t.Partitions))

	m.groups.forgetTopic(t)
	for _, id := range t.Partitions {
		m.producers.dropWindowsOn(m.parts[id])
		delete(m.parts, id)
		btree.Delete(&tm.partitions, id)
		setByID(&tm.nextOffsets, id, 0)
	}

	tm.nextGeneration(topicRemoved(t))
	m.segments.noteDeletion()
	m.schedule.unscheduleOrphans(t, e)
	e.Dropped = append(e.Dropped, t.Partitions...)
	e.Change |= ChangedTopics
}

// findTopic finds the topic that a command names. If ok is false, r is the answer; otherwise r is an OK that the caller
// completes.
func (tm *topicMachine) findTopic(name topic.Name, want topic.Incarnation) (t *Topic, r Result, ok bool) {
	t, ok = tm.Topic(name)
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

// checkTopicLimits checks whether an identity may create more topics and partitions. perTopic is the number of
// partitions that the topic would have. topicsMax and partitionsMax are the proposer's limits, which apply if they are
// below the machine's.
func (tm *topicMachine) checkTopicLimits(by string, topics int, topicsMax uint64, partitions uint32,
	partitionsMax uint64, perTopic uint32) (Result, bool) {
	m := tm.m
	all := tighter(m.limits.Topics, topicsMax)
	if r, ok := m.usage.topics.check(by, topics, all, identityLimit(all), LimitTopics, "topics"); !ok {
		return r, false
	}

	if int64(perTopic) > int64(m.limits.TopicPartitions) {
		return limitReached(LimitPartitions, "at most %d partitions in a topic", m.limits.TopicPartitions), false
	}

	all = tighter(m.limits.Partitions, partitionsMax)
	return m.usage.partitions.check(by, int(partitions), all, identityLimit(all), LimitPartitions,
		"partitions in all topics")
}

// tighter returns the smaller limit; 0 means no limit.
func tighter(ours int, theirs uint64) int {
	if theirs == 0 || theirs > uint64(ours) {
		return ours
	}
	return int(theirs)
}

// addPartitions creates the partitions that t lacks. They count towards the limits of the topic's creator.
func (tm *topicMachine) addPartitions(t *Topic) {
	if len(t.Partitions) == 0 {
		tm.m.usage.topics.add(t.CreatedBy, 1)
	}

	tm.m.usage.partitions.add(t.CreatedBy, int(t.Spec.Partitions)-len(t.Partitions))
	ids := make([]topic.PartitionID, len(t.Partitions), t.Spec.Partitions)
	copy(ids, t.Partitions)
	for uint32(len(ids)) < t.Spec.Partitions {
		part := &partition{
			id:          tm.nextPartition,
			incarnation: t.Incarnation,
			name:        t.Name,
			index:       uint32(len(ids)),
		}

		tm.nextPartition++
		tm.m.parts[part.id] = part
		btree.Set(&tm.partitions, part.id, part.snapshot())
		ids = append(ids, part.id)
	}

	t.Partitions = ids
}

// setTopic stores t in the catalog.
func (tm *topicMachine) setTopic(t *Topic, e *Effects) {
	tm.putTopic(t)
	tm.m.queues.followTopic(t.Name, t.Spec.Queue)
	e.Change |= ChangedTopics
}

// reveal replaces a hidden topic with t, which has the same partitions and a name that clients can see.
func (tm *topicMachine) reveal(hidden topic.Name, t *Topic, e *Effects) {
	// The view gets the partitions at once, because later commands of this entry look up their topic by its name.
	for _, id := range t.Partitions {
		part := tm.m.parts[id]
		part.name = t.Name
		btree.Set(&tm.partitions, id, part.snapshot())
	}

	btree.Delete(&tm.topics, hidden)
	tm.setTopic(t, e)
	tm.nextGeneration(partitionsAdded(t, 0))
}

// newIncarnation hands out an incarnation that no topic has had.
func (tm *topicMachine) newIncarnation() topic.Incarnation {
	id := tm.nextIncarnation
	tm.nextIncarnation++
	return id
}
