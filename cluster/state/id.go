package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// firstID is where the ids of this cluster start.
func (v *View) firstID() uint64 { return uint64(v.clusterNumber) << field.IDCounterBits }

// moveIDs moves the counters of partitions, incarnations and groups.
func (m *Machine) moveIDs(move func(next uint64) uint64) {
	c := m.next.Counters()
	c.NextPartition = topic.PartitionID(move(uint64(c.NextPartition)))
	c.NextIncarnation = topic.Incarnation(move(uint64(c.NextIncarnation)))
	m.topics.SetCounters(c)
	m.groups.SetNextGroupID(topic.GroupID(move(uint64(m.next.NextGroupID()))))
}

// setClusterNumber moves the counters to the ids of cluster n.
func (m *Machine) setClusterNumber(n uint16) {
	m.next.clusterNumber = n
	m.moveIDs(func(next uint64) uint64 { return max(next, m.next.firstID()) })
}

// idsSkipped is how far all recoveries up to an epoch have moved the counters: by 256 for each step of the epoch.
// Epochs follow the clock, so two restores of one backup get different ids. An epoch has 31 bits, so all recoveries
// together use at most half of a counter.
func idsSkipped(e timeline.Epoch) uint64 {
	return uint64(e-timeline.FirstEpoch) << (field.IDCounterBits - 32)
}

// raiseEpoch moves the counters past the ids that lost entries may have given out.
func (m *Machine) raiseEpoch(e timeline.Epoch) {
	skipped := idsSkipped(e) - idsSkipped(m.next.Epoch())
	m.timeline.SetEpoch(e)
	m.moveIDs(func(next uint64) uint64 { return next + skipped })
}

// scheduleID is the id of the record that was first stored at this offset of the schedule.
func (v *View) scheduleID(at topic.Offset) topic.Offset {
	return topic.Offset(v.firstID()+idsSkipped(v.epochOf(v.SchedulePartition(), at))) + at
}

// KafkaBrokers lists the nodes that have a Kafka address and were not removed, by number.
func (v *View) KafkaBrokers() []memberstate.KafkaBroker { return v.KafkaBrokersOf(v.clusterNumber) }
