package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TrimOffsetsMax is the most offsets of one command: about 256 KiB.
const TrimOffsetsMax = 10_000

// Trim raises the low offset of partitions; records below it are deleted. A low offset never falls and never passes the
// end. Partitions that do not exist are skipped.
type Trim struct {
	Offsets []topicstate.LowOffset
}

func (c *Trim) Fields(f *codec.Fields) {
	codec.Packed(f, &c.Offsets, TrimOffsetsMax, (*topicstate.LowOffset).Fields)
}

// PurgeTopic is a Trim of one topic that a user has requested. Unlike Trim, it is listed as an administrative change.
type PurgeTopic struct {
	Name topic.Name
	Trim
	By string
}

func (c *PurgeTopic) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	c.Trim.Fields(f)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

func (m *Machine) onTrim(c *Trim, e *apply.Effects) apply.Result {
	for _, low := range c.Offsets {
		if part := m.topics.Find(low.Partition); part != nil {
			m.trim(part, low.Low, e)
		}
	}
	return apply.Result{}
}

// checkPurgeTopic returns the trim of the command. If it returns nil, the Result is the refusal.
func (k *checker) checkPurgeTopic(c *PurgeTopic) (*Trim, apply.Result) {
	if err := k.groups.CheckPurge(c.Name, c.Offsets); err != nil {
		return nil, groupstate.ProtectionRefusal(err)
	}
	return &c.Trim, apply.Result{}
}

func (m *Machine) onPurgeTopic(c *PurgeTopic, e *apply.Effects) apply.Result {
	trim, r := m.check.checkPurgeTopic(c)
	if trim == nil {
		return r
	}
	return m.onTrim(trim, e)
}

// trim raises the low offset of a partition. It keeps the records that are still scheduled.
func (m *Machine) trim(part *topicstate.LivePartition, low topic.Offset, e *apply.Effects) {
	if part.Topic() == topicstate.ScheduleTopic {
		low = min(low, m.next.OldestScheduled())
	}

	low = min(low, part.Next())
	if low > part.Low() {
		m.groups.BeforeTrim(part, low)
		m.topics.RaiseLow(part, low)
		m.segments.NoteDeletion()
		e.Trimmed = append(e.Trimmed, topicstate.LowOffset{Partition: part.ID(), Low: low})
	}
}
