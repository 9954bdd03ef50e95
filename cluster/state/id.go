package state

import "github.com/waxwing-mq/waxwing/protocol/topic"

// The ids of partitions, incarnations, groups and scheduled records start at the number of the cluster times 2^40:
//
//	63        52 51            40 39                   0
//	+-----------+----------------+----------------------+
//	|     0     | cluster number | counter              |
//	+-----------+----------------+----------------------+
//
// So a topic can later move to another cluster and keep its ids (docs/internals/state.md). Ids do not tell which of two
// things is newer.
const (
	ClusterNumberMax = 1<<12 - 1
	idCounterBits    = 40
	idMax            = 1<<53 - 1 // the highest integer that is safe for JSON readers that use doubles
)

// firstID is where the ids of this cluster start.
func (v *View) firstID() uint64 { return uint64(v.clusterNumber) << idCounterBits }

// setClusterNumber moves the counters to the ids of cluster n.
func (v *View) setClusterNumber(n uint16) {
	v.clusterNumber = n
	v.nextPartition = max(v.nextPartition, topic.PartitionID(v.firstID()))
	v.nextIncarnation = max(v.nextIncarnation, topic.Incarnation(v.firstID()))
	v.nextGroup = max(v.nextGroup, GroupID(v.firstID()))
}

// idsSkipped is how far all recoveries up to an epoch have moved the counters: by 256 for each step of the epoch.
// Epochs follow the clock, so two restores of one backup get different ids. An epoch has 31 bits, so all recoveries
// together use at most half of a counter.
func idsSkipped(e Epoch) uint64 { return uint64(e-FirstEpoch) << (idCounterBits - 32) }

// raiseEpoch moves the counters past the ids that lost entries may have given out.
func (v *View) raiseEpoch(e Epoch) {
	n := idsSkipped(e) - idsSkipped(v.epoch)
	v.epoch = e
	v.nextPartition += topic.PartitionID(n)
	v.nextIncarnation += topic.Incarnation(n)
	v.nextGroup += GroupID(n)
}

// scheduleID is the id of the record that was first stored at this offset of the schedule.
func (v *View) scheduleID(at topic.Offset) topic.Offset {
	return topic.Offset(v.firstID()+idsSkipped(v.epochOf(v.SchedulePartition(), at))) + at
}

// isFutureID reports whether a counter whose next value is next has yet to assign id. That is false for the ids of
// other clusters.
func isFutureID[ID ~uint64 | ~int64](id, next ID) bool {
	return id >= next && id>>idCounterBits == next>>idCounterBits
}

// validID reports whether this cluster or another one can have given out id.
func validID[ID ~uint64](id, next ID) bool { return id != 0 && id <= idMax && !isFutureID(id, next) }
