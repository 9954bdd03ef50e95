package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// UnprotectTopic turns the setting Protected off, which no other command does. Repeating it changes nothing.
type UnprotectTopic struct {
	Name topic.Name
	By   string
}

func (c *UnprotectTopic) fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Str(f, &c.By, principalBytesMax)
}

func onUnprotectTopic(m *Machine, c *UnprotectTopic, e *Effects) Result {
	old, r, ok := m.findTopic(c.Name, 0)
	if !ok {
		return r
	}

	t := *old
	t.Spec.Protected = false
	m.setTopic(&t, e)

	r.Topic = &t
	return r
}

// CheckSkipping returns an error if no group may be reset past records of the topic. A queue would delete them, so
// that would be a purge.
func (t *Topic) CheckSkipping() error {
	if !t.Spec.Queue {
		return nil
	}

	return setting.CheckUnprotected(t.Name, &t.Spec, "skip records, which this queue would delete")
}

// protectionRefusal answers a command that the protection of a topic forbids.
func protectionRefusal(err error) Result {
	return Result{Status: StatusConflict, Text: err.Error()}
}

// protector checks the commands that name partitions, and that may delete their records (docs/decisions/1030). Each
// check returns an error if a protected topic would lose records. It ignores partitions that do not exist.
type protector struct{ m *Machine }

// protectedTopic returns the topic of a partition if it is protected, and otherwise nil.
func (p protector) protectedTopic(id topic.PartitionID) *Topic {
	part := p.m.parts[id]
	if part == nil {
		return nil
	}

	t := p.m.next.TopicByIncarnation(part.incarnation)
	if t == nil || !t.Spec.Protected {
		return nil
	}

	return t
}

func (p protector) checkPurge(c *PurgeTopic) error {
	for _, low := range c.Offsets {
		if t := p.protectedTopic(low.Partition); t != nil {
			return setting.CheckUnprotected(t.Name, &t.Spec, "purge it")
		}
	}

	return nil
}

func (p protector) checkPurgeDead(c *PurgeDead) error {
	for _, span := range c.Items {
		// Any other topic keeps a parked record when the group forgets it.
		t := p.protectedTopic(span.Partition)
		if t != nil && (t.Spec.Queue || t.Name == c.DeadLetter) {
			return setting.CheckUnprotected(t.Name, &t.Spec, "delete dead records from it")
		}
	}

	return nil
}

func (p protector) checkReset(g *Group, c *ResetGroup) error {
	for _, start := range c.Starts {
		t := p.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		cursor, _ := p.m.peekCursor(g, p.m.parts[start.Partition])
		if start.Offset > cursor.AckFloor {
			return t.CheckSkipping()
		}
	}

	return nil
}

func (p protector) checkKafkaReset(c *ResetOffsets) error {
	g, exists := p.m.next.KafkaGroup(c.Group)
	if !exists {
		g = &KafkaGroup{}
	}

	for _, start := range c.Offsets {
		t := p.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		from := p.m.parts[start.Partition].low
		if committed, ok := g.Offset(start.Partition); ok {
			from = max(from, committed.Offset)
		}
		if start.Offset > from {
			return t.CheckSkipping()
		}
	}

	return nil
}
