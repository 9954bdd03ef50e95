package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// checkCreateTopic returns the complete settings of the new topic. If it returns nil, the Result is the answer.
func (k *checker) checkCreateTopic(c *CreateTopic) (*protocol.TopicSpec, apply.Result) {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}

	// The defaults are filled in first, because an existing topic is compared with the complete settings.
	spec := c.Spec
	err := setting.Topic.Complete(&spec, k.ClusterVersion())
	if err := cmp.Or(err, k.checkTiered(c.Name, nil, &spec)); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}

	// An existing topic is handled before the limits, so that a repeat succeeds even at the limit.
	if t, ok := k.Topic(c.Name); ok {
		return nil, resultForExisting(t, spec, c.IfNotExists)
	}
	if err := k.CheckReserved(c.Name); err != nil {
		return nil, apply.Result{Status: apply.StatusConflict, Text: err.Error()}
	}

	r, ok := k.checkTopicLimits(c.By, 1, c.TopicsMax, spec.Partitions, c.PartitionsMax, spec.Partitions)
	if !ok {
		return nil, r
	}

	return &spec, r
}

// onCreateTopic creates a topic with a new incarnation, which distinguishes it from deleted topics of the same name.
func (m *Machine) onCreateTopic(c *CreateTopic, e *apply.Effects) apply.Result {
	spec, r := m.check.checkCreateTopic(c)
	if spec == nil {
		return r
	}

	t := &topicstate.Topic{
		Name:        c.Name,
		Incarnation: m.topics.NewIncarnation(),
		CreatedMs:   m.next.TimeMs(),
		CreatedBy:   c.By,
		Spec:        *spec,
	}

	m.addPartitions(t)
	m.setTopic(t, e)
	m.topics.NextGeneration(topicstate.PartitionsAdded(t, 0))
	return apply.Result{Status: apply.StatusOK, Created: true, Incarnation: t.Incarnation, Topic: t}
}

// one returns the command for the topic at an index.
func (c *CreateTopics) one(i int) *CreateTopic {
	return &CreateTopic{Name: c.Names[i], Spec: c.Specs[i], IfNotExists: true, By: c.By, TopicsMax: c.TopicsMax,
		PartitionsMax: c.PartitionsMax}
}

// checkCreateTopics returns the settings of the first new topic. If there is none, the Result is the answer.
func (k *checker) checkCreateTopics(c *CreateTopics) (_ *protocol.TopicSpec, result apply.Result) {
	for i := range c.Names {
		spec, r := k.checkCreateTopic(c.one(i))
		if spec != nil {
			return spec, r
		}
		if result.Status == apply.StatusOK && r.Status != apply.StatusOK {
			result = r
		}
	}
	return nil, result
}

func (m *Machine) onCreateTopics(c *CreateTopics, e *apply.Effects) (result apply.Result) {
	created := make([]topic.Offset, 0, len(c.Names))
	for i := range c.Names {
		r := m.onCreateTopic(c.one(i), e)
		if r.Created {
			created = append(created, topic.Offset(i))
		}
		if result.Status == apply.StatusOK && r.Status != apply.StatusOK {
			result = r
		}
	}

	result.Offsets = created
	return result
}

// resultForExisting answers a command that creates a topic which exists already.
func resultForExisting(t *topicstate.Topic, want protocol.TopicSpec, ifNotExists bool) apply.Result {
	// A service that creates its topic at every start must go on working after an operator has protected the topic.
	want.Protected = want.Protected || t.Spec.Protected

	r := apply.Result{Status: apply.StatusOK, Incarnation: t.Incarnation, Topic: t}
	if !ifNotExists && t.Spec != want {
		r.Status = apply.StatusExists
		r.Text = fmt.Sprintf("topic %s exists with other settings; alter it, or create it only if it does not exist",
			t.Name)
	}
	return r
}

// checkAlterTopic returns a copy of the topic with its new settings. If it returns nil, the Result is the answer.
func (k *checker) checkAlterTopic(c *AlterTopic) (*topicstate.Topic, apply.Result) {
	old, r, ok := k.findTopic(c.Name, c.Incarnation)
	if !ok {
		return nil, r
	}

	t := *old
	spec, err := setting.Topic.Alter(&old.Spec, &c.Spec, c.Reset, k.ClusterVersion())
	t.Spec = spec
	have := uint32(len(old.Partitions))
	if err == nil && spec.Queue && !old.Spec.Queue {
		err = k.groups.CheckNewQueue(old)
	}

	err = cmp.Or(err, k.checkTiered(t.Name, t.Partitions, &t.Spec))
	if err := cmp.Or(err, setting.CheckPartitions(t.Name, have, &t.Spec)); err != nil {
		r.Status = apply.StatusInvalid
		r.Text = err.Error()
		return nil, r
	}

	if err := k.groups.CheckSettings(old, &t.Spec); err != nil {
		return nil, groupstate.ProtectionRefusal(err)
	}

	// A repeat changes nothing, and wakes no watcher.
	if t.Spec == old.Spec {
		r.Topic = old
		return nil, r
	}

	// New partitions count towards the limits of the topic's creator, not of the caller.
	if t.Spec.Partitions > have {
		added := t.Spec.Partitions - have
		if r, ok := k.checkTopicLimits(old.CreatedBy, 0, 0, added, c.PartitionsMax, t.Spec.Partitions); !ok {
			return nil, r
		}
	}

	return &t, r
}

// onAlterTopic changes the settings of a topic, and adds partitions if their number grows.
func (m *Machine) onAlterTopic(c *AlterTopic, e *apply.Effects) apply.Result {
	t, r := m.check.checkAlterTopic(c)
	if t == nil {
		return r
	}
	old := m.next.TopicByIncarnation(t.Incarnation)

	if have := uint32(len(old.Partitions)); t.Spec.Partitions > have {
		m.addPartitions(t)
		t.AddedMs = slices.Concat(t.AddedMs, slices.Repeat([]int64{m.next.TimeMs()}, int(t.Spec.Partitions-have)))
		m.topics.NextGeneration(topicstate.PartitionsAdded(t, have))
	}

	m.groups.BeforeAlter(old, &t.Spec)
	if t.Spec.KafkaConfigs != old.Spec.KafkaConfigs { // They hold the topic's replica assignment.
		m.members.NoteReassignment()
	}

	m.setTopic(t, e)
	r.Topic = t
	return r
}

// checkDeleteTopic returns the topic to remove. If it returns nil, the Result is the refusal.
func (k *checker) checkDeleteTopic(c *DeleteTopic) (*topicstate.Topic, apply.Result) {
	t, r, ok := k.findTopic(c.Name, c.Incarnation)
	if !ok {
		return nil, r
	}
	if err := k.groups.CheckRemoval(t); err != nil {
		return nil, groupstate.ProtectionRefusal(err)
	}
	return t, r
}

func (m *Machine) onDeleteTopic(c *DeleteTopic, e *apply.Effects) apply.Result {
	t, r := m.check.checkDeleteTopic(c)
	if t != nil {
		m.removeTopic(t, e)
	}
	return r
}

// removeTopic removes a topic with the offsets, attachments, windows, cursors and scheduled records that refer to it.
// Storage learns from the effects that it may delete the records.
func (m *Machine) removeTopic(t *topicstate.Topic, e *apply.Effects) {
	m.groups.BeforeRemoval(t)
	m.imports.ForgetTopic(t)
	for _, id := range t.Partitions {
		m.producers.DropWindowsOn(id)
	}

	m.topics.Remove(t)
	m.topicCounts.Add(t.CreatedBy, -1)
	m.partitionCounts.Add(t.CreatedBy, -len(t.Partitions))

	m.segments.NoteDeletion()
	if m.schedule.RemoveFor(t.Partitions) {
		m.trimSchedule(e)
	}

	e.Dropped = append(e.Dropped, t.Partitions...)
	e.Change |= apply.ChangedTopics
}

// findTopic finds the topic that a command names. If ok is false, r is the answer; otherwise r is an OK that the caller
// completes.
func (k *checker) findTopic(name topic.Name, want topic.Incarnation) (t *topicstate.Topic, r apply.Result, ok bool) {
	t, ok = k.Topic(name)
	if !ok {
		return nil, apply.Result{Status: apply.StatusNotFound, Text: fmt.Sprintf("no topic %q", name)}, false
	}

	r.Incarnation = t.Incarnation
	if want != 0 && want != t.Incarnation {
		r.Status = apply.StatusRecreated
		r.Text = fmt.Sprintf("topic %s was deleted and recreated", name)
		return nil, r, false
	}
	return t, r, true
}

// checkTopicLimits checks whether an identity may create more topics and partitions. perTopic is the number of
// partitions that the topic would have. topicsMax and partitionsMax are the proposer's limits, which apply if they are
// below the machine's.
func (k *checker) checkTopicLimits(by string, topics int, topicsMax uint64, partitions uint32,
	partitionsMax uint64, perTopic uint32) (apply.Result, bool) {
	all := apply.Tighter(k.limits.Topics, topicsMax)
	if r, ok := k.topicCounts.Check(by, topics, all, apply.IdentityLimit(all), apply.LimitTopics, "topics"); !ok {
		return r, false
	}

	if int64(perTopic) > int64(k.limits.TopicPartitions) {
		return apply.LimitReached(apply.LimitPartitions, "at most %d partitions in a topic", k.limits.TopicPartitions), false
	}

	all = apply.Tighter(k.limits.Partitions, partitionsMax)
	return k.partitionCounts.Check(by, int(partitions), all, apply.IdentityLimit(all), apply.LimitPartitions,
		"partitions in all topics")
}

// AddPartitions creates the partitions that t lacks. They count towards the limits of the topic's creator.
func (m *Machine) addPartitions(t *topicstate.Topic) {
	if len(t.Partitions) == 0 {
		m.topicCounts.Add(t.CreatedBy, 1)
	}
	m.partitionCounts.Add(t.CreatedBy, int(t.Spec.Partitions)-len(t.Partitions))
	m.topics.AddPartitions(t)
}

// setTopic stores t in the catalog.
func (m *Machine) setTopic(t *topicstate.Topic, e *apply.Effects) {
	m.topics.PutTopic(t)
	m.groups.FollowTopic(t.Name, t.Spec.Queue)
	e.Change |= apply.ChangedTopics
}

// checkUnprotectTopic finds the topic of the command. If it returns nil, the Result is the refusal.
func (k *checker) checkUnprotectTopic(c *UnprotectTopic) (*topicstate.Topic, apply.Result) {
	t, r, _ := k.findTopic(c.Name, 0)
	return t, r
}

func (m *Machine) onUnprotectTopic(c *UnprotectTopic, e *apply.Effects) apply.Result {
	old, r := m.check.checkUnprotectTopic(c)
	if old == nil {
		return r
	}

	t := *old
	t.Spec.Protected = false
	m.setTopic(&t, e)

	r.Topic = &t
	return r
}
