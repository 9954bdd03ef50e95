package topicstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Topic is one incarnation of a topic. It never changes: altering a topic makes a new value.
type Topic struct {
	Name        topic.Name
	Incarnation topic.Incarnation
	CreatedMs   int64 // log time, unix ms
	CreatedBy   string
	Spec        protocol.TopicSpec
	Partitions  []topic.PartitionID // in the order of their numbers; read-only
	AddedMs     []int64             // for each partition added after creation, the log time of that; read-only
}

// PartitionsAt returns how many partitions the topic had at the end of a millisecond of log time.
func (t *Topic) PartitionsAt(ms int64) uint32 {
	added, _ := slices.BinarySearch(t.AddedMs, ms+1)
	return uint32(len(t.Partitions) - len(t.AddedMs) + added)
}

// CheckSkipping returns an error if no group may be reset past records of the topic. A queue would delete them, so
// that would be a purge.
func (t *Topic) CheckSkipping() error {
	if !t.Spec.Queue {
		return nil
	}

	return setting.CheckUnprotected(t.Name, &t.Spec, "skip records, which this queue would delete")
}

// Partition is one partition and its readable range [Low, Next).
type Partition struct {
	ID          topic.PartitionID
	Topic       topic.Name
	Incarnation topic.Incarnation
	Index       uint32          // its number in the topic, from 0
	Low         topic.Offset    // first readable offset
	Next        topic.Offset    // offset that the next record gets
	Tier        *tierstate.Tier // nil if the disks have all its records
	Cleaning
}

// LowOffset is a new low offset of a partition.
type LowOffset struct {
	Partition topic.PartitionID
	Low       topic.Offset
}

func (l *LowOffset) Fields(f *codec.Fields) {
	codec.Uint(f, &l.Partition)
	codec.UintMax(f, &l.Low, math.MaxInt64)
}

// Local returns the first offset that the disks must have. Records from Low up to it are in the bucket.
func (p *Partition) Local() topic.Offset {
	if p.Tier != nil {
		return p.Tier.End
	}
	return p.Low
}
