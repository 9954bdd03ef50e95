package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// LowOffset is a new low offset of a partition.
type LowOffset struct {
	Partition topic.PartitionID
	Low       topic.Offset
}

func (l *LowOffset) fields(f *codec.Fields) {
	codec.Uint(f, &l.Partition)
	codec.UintMax(f, &l.Low, math.MaxInt64)
}

// TrimOffsetsMax is the most offsets of one command: about 256 KiB.
const TrimOffsetsMax = 10_000

// Trim raises the low offset of partitions; records below it are deleted. A low offset never falls and never passes the
// end. Partitions that do not exist are skipped.
type Trim struct {
	Offsets []LowOffset
}

func (c *Trim) fields(f *codec.Fields) {
	codec.Packed(f, &c.Offsets, TrimOffsetsMax, (*LowOffset).fields)
}

// PurgeTopic is a Trim of one topic that a user has requested. Unlike Trim, it is listed as an administrative change.
type PurgeTopic struct {
	Name topic.Name
	Trim
	By string
}

func (c *PurgeTopic) fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	c.Trim.fields(f)
	codec.Str(f, &c.By, principalBytesMax)
}

func (tm *topicMachine) onTrim(c *Trim, e *Effects) Result {
	for _, low := range c.Offsets {
		if part := tm.m.parts[low.Partition]; part != nil {
			tm.trim(part, low.Low, e)
		}
	}
	return Result{}
}

func (tm *topicMachine) onPurgeTopic(c *PurgeTopic, e *Effects) Result {
	if err := (protector{tm.m}).checkPurge(c); err != nil {
		return protectionRefusal(err)
	}
	if tm.m.dryRun {
		return Result{}
	}

	return tm.onTrim(&c.Trim, e)
}

// trim raises the low offset of a partition. It keeps the records that are still scheduled.
func (tm *topicMachine) trim(part *partition, low topic.Offset, e *Effects) {
	if part.name == scheduleTopic {
		low = min(low, tm.m.next.oldestScheduled())
	}

	low = min(low, part.next)
	if low > part.low {
		tm.m.queues.loseDeadJobs(part, low)
		tm.m.queues.forgetFinished(part, low)
		part.low = low
		part.tier = part.tier.Trimmed(low)
		tm.m.segments.noteDeletion()
		tm.m.markDirty(part)
		e.Trimmed = append(e.Trimmed, LowOffset{part.id, low})
	}
}
