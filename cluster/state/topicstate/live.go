package topicstate

import (
	"iter"
	"maps"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// LivePartition is a partition as the current entry has left it so far; views have copies. Its methods are as the
// fields of Partition. Only this package changes it.
type LivePartition struct {
	id          topic.PartitionID
	incarnation topic.Incarnation
	low, next   topic.Offset
	name        topic.Name
	index       uint32
	cleaning    Cleaning
	tier        *tierstate.Tier
	dirty       bool
}

func (p *LivePartition) snapshot() *Partition {
	return &Partition{ID: p.id, Topic: p.name, Incarnation: p.incarnation, Index: p.index, Low: p.low,
		Tier: p.tier, Cleaning: p.cleaning}
}

func (p *LivePartition) ID() topic.PartitionID          { return p.id }
func (p *LivePartition) Incarnation() topic.Incarnation { return p.incarnation }
func (p *LivePartition) Topic() topic.Name              { return p.name }
func (p *LivePartition) Index() uint32                  { return p.index }
func (p *LivePartition) Low() topic.Offset              { return p.low }
func (p *LivePartition) Next() topic.Offset             { return p.next }
func (p *LivePartition) Tier() *tierstate.Tier          { return p.tier }
func (p *LivePartition) Cleaning() Cleaning             { return p.cleaning }

// Live has the partitions of a Machine, and cannot change them.
type Live struct {
	byID map[topic.PartitionID]*LivePartition
}

// Find returns a partition, or nil if it does not exist.
func (l Live) Find(id topic.PartitionID) *LivePartition { return l.byID[id] }

// All yields the partitions, in no order.
func (l Live) All() iter.Seq[*LivePartition] { return maps.Values(l.byID) }

// Local is as in Partition.
func (p *LivePartition) Local() topic.Offset { return (&Partition{Low: p.low, Tier: p.tier}).Local() }
