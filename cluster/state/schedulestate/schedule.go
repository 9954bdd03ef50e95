package schedulestate

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Scheduled is a scheduled record. It never changes: a change makes a new value.
type Scheduled struct {
	ID        topic.Offset // derived from its first offset in the schedule; see View.scheduleID
	At        topic.Offset // its current offset in the schedule, which changes when it is requeued
	DueMs     int64        // when its publisher wants it to be delivered
	NextMs    int64        // when delivery is tried: DueMs, or later if it was postponed
	CreatedMs int64
	By        string // its publisher
	Bytes     int    // the size of the record
	Target    topic.PartitionID
	Postponed string // why it was not published when it was due; empty if it was never postponed

	credential sharedCredential
}

// scheduledHeaderBytes is about what a stored batch adds to its record and its publisher.
const scheduledHeaderBytes = 100

// StoredBytes is about the size of the record's batch in the schedule.
func (s *Scheduled) StoredBytes() int { return scheduledHeaderBytes + len(s.By) + s.Bytes }

// ScheduleCount is the number of scheduled records.
func (v *ScheduleView) ScheduleCount() int { return btree.Len(&v.scheduled) }

// ScheduledRecord finds a scheduled record by id.
func (v *ScheduleView) ScheduledRecord(id topic.Offset) (*Scheduled, bool) {
	return btree.Get(&v.scheduled, id)
}

// Schedule yields the scheduled records from an id on.
func (v *ScheduleView) Schedule(from topic.Offset) iter.Seq[*Scheduled] {
	return btree.From(&v.scheduled, from)
}

// scheduleOf yields the scheduled records for a partition, the earliest first.
func (v *ScheduleView) scheduleOf(target topic.PartitionID) iter.Seq[*Scheduled] {
	return func(yield func(*Scheduled) bool) {
		for s := range btree.From(&v.dueByTarget, field.PairKey(uint64(target), 0)) {
			if s.Target != target || !yield(s) {
				return
			}
		}
	}
}

// FirstScheduled returns at most limit records for the partitions that are true in targets, the earliest first.
func (v *ScheduleView) FirstScheduled(targets map[topic.PartitionID]bool, limit int) (list []*Scheduled) {
	for id, wanted := range targets {
		for s := range v.scheduleOf(id) {
			i, _ := slices.BinarySearchFunc(list, s, compareDue)
			if !wanted || i == limit {
				break
			}
			list = slices.Insert(list[:min(len(list), limit-1)], i, s)
		}
	}

	return list
}

// OverdueFor counts the scheduled records for a partition that were due and could not be published. They are tried
// again soon, so it looks only at the limit records that are tried first.
func (v *ScheduleView) OverdueFor(target topic.PartitionID, limit int) (overdue uint64) {
	for s := range v.scheduleOf(target) {
		if s.Postponed != "" {
			overdue++
		}

		limit--
		if limit == 0 {
			break
		}
	}
	return overdue
}

// Due returns at most limit records that are due at the log time nowMs, the earliest first. If more are due, their
// publishers take turns, so that the backlog of one does not delay the others.
func (v *ScheduleView) Due(nowMs int64, limit int) (list []*Scheduled) {
	for s := range btree.All(&v.firstDue) {
		if s.NextMs > nowMs || len(list) == limit {
			break
		}
		list = append(list, s)
	}

	// The list is also the queue of turns: each record adds the next one of its publisher.
	for i := 0; i < len(list) && len(list) < limit; i++ {
		next := v.firstOfPublisher(list[i].publisherKey() + "\x00")
		if next != nil && next.NextMs <= nowMs {
			list = append(list, next)
		}
	}

	slices.SortFunc(list, compareDue)
	return list
}

// firstOfPublisher returns a publisher's first record from a publisherKey or its prefix on, or nil.
func (v *ScheduleView) firstOfPublisher(from string) *Scheduled {
	for key, s := range btree.Entries(&v.dueByPublisher, from) {
		if key[:publisherPrefixBytes] == from[:publisherPrefixBytes] {
			return s
		}
		break
	}

	return nil
}

// HasScheduled reports whether a publisher has a scheduled record.
func (v *ScheduleView) HasScheduled(publisher string) bool {
	prefix := (&Scheduled{By: publisher}).publisherKey()[:publisherPrefixBytes]
	return v.firstOfPublisher(prefix) != nil
}

// dueKey sorts by time, then by id.
func (s *Scheduled) dueKey() string { return field.PairKey(uint64(s.NextMs), uint64(s.ID)) }

// compareDue has the order of dueKey.
func compareDue(a, b *Scheduled) int {
	return cmp.Or(cmp.Compare(a.NextMs, b.NextMs), cmp.Compare(a.ID, b.ID))
}

// targetKey sorts by target, then by dueKey.
func (s *Scheduled) targetKey() string {
	return string(binary.BigEndian.AppendUint64(nil, uint64(s.Target))) + s.dueKey()
}

// publisherPrefixBytes is the length of the hash that stands for a publisher, whose name may be long. Publishers with
// the same hash only share their turn.
const publisherPrefixBytes = 8

// publisherKey groups by publisher, then sorts by dueKey.
func (s *Scheduled) publisherKey() string {
	hash := sha256.Sum256([]byte(s.By))
	return string(hash[:publisherPrefixBytes]) + s.dueKey()
}

// putScheduled adds or replaces a scheduled record.
func (v *ScheduleView) putScheduled(s *Scheduled) {
	if old, exists := btree.Get(&v.scheduled, s.ID); exists {
		v.removeScheduled(old)
	}
	btree.Set(&v.scheduledByOffset, s.At, s)
	btree.Set(&v.scheduled, s.ID, s)
	btree.Set(&v.dueByTarget, s.targetKey(), s)

	size, _ := btree.Get(&v.scheduledFor, s.Target)
	v.setScheduledFor(s.Target, scheduleSize{size.records + 1, size.bytes + uint64(s.StoredBytes())})

	key := s.publisherKey()
	first := v.firstOfPublisher(key[:publisherPrefixBytes])
	btree.Set(&v.dueByPublisher, key, s)
	switch {
	case first == nil:
		btree.Set(&v.firstDue, s.dueKey(), s)
	case compareDue(s, first) < 0:
		btree.Delete(&v.firstDue, first.dueKey())
		btree.Set(&v.firstDue, s.dueKey(), s)
	}
}

// removeScheduled removes a scheduled record.
func (v *ScheduleView) removeScheduled(s *Scheduled) {
	btree.Delete(&v.scheduled, s.ID)
	btree.Delete(&v.dueByTarget, s.targetKey())
	btree.Delete(&v.scheduledByOffset, s.At)

	size, _ := btree.Get(&v.scheduledFor, s.Target)
	v.setScheduledFor(s.Target, scheduleSize{size.records - 1, size.bytes - uint64(s.StoredBytes())})

	key := s.publisherKey()
	btree.Delete(&v.dueByPublisher, key)
	v.replaceFirstDue(s, key)
}

// setScheduledFor notes the size of the scheduled records for a partition.
func (v *ScheduleView) setScheduledFor(id topic.PartitionID, size scheduleSize) {
	v.scheduledBytes = v.scheduledBytes - v.ScheduledBytesFor(id) + size.bytes
	if size.records == 0 {
		btree.Delete(&v.scheduledFor, id)
		return
	}
	btree.Set(&v.scheduledFor, id, size)
}

// replaceFirstDue updates firstDue after a record has left dueByPublisher. key is its publisherKey.
func (v *ScheduleView) replaceFirstDue(s *Scheduled, key string) {
	btree.Delete(&v.firstDue, s.dueKey())
	if first := v.firstOfPublisher(key[:publisherPrefixBytes]); first != nil {
		btree.Set(&v.firstDue, first.dueKey(), first)
	}
}

// removeFewScheduled removes the records for some partitions one by one, and calls removed for each.
func (v *ScheduleView) removeFewScheduled(targets []topic.PartitionID, removed func(*Scheduled)) {
	for _, id := range targets {
		// The records are collected first, because a tree must not change while it is iterated.
		for _, s := range slices.Collect(v.scheduleOf(id)) {
			v.removeScheduled(s)
			removed(s)
		}
	}
}

// removeManyScheduled has the result of removeFewScheduled, but passes over the whole schedule.
func (v *ScheduleView) removeManyScheduled(targets []topic.PartitionID, removed func(*Scheduled)) {
	isTarget := map[topic.PartitionID]bool{}
	for _, id := range targets {
		isTarget[id] = true
		v.setScheduledFor(id, scheduleSize{})

		first := field.PairKey(uint64(id), 0)
		last := field.PairKey(uint64(id), math.MaxUint64) // No record is due that late.
		btree.DeleteBetween(&v.dueByTarget, first, last, func(string, *Scheduled) bool { return true })
	}

	isOrphan := func(s *Scheduled) bool { return isTarget[s.Target] }
	btree.DeleteFunc(&v.scheduledByOffset, isOrphan)
	btree.DeleteFunc(&v.dueByPublisher, isOrphan)
	btree.DeleteFunc(&v.scheduled, func(s *Scheduled) bool {
		if !isOrphan(s) {
			return false
		}
		removed(s)
		return true
	})

	// If a publisher has lost its earliest record, its next one takes that place.
	for _, s := range slices.Collect(btree.All(&v.firstDue)) {
		if isOrphan(s) {
			v.replaceFirstDue(s, s.publisherKey())
		}
	}
}

// ScheduledFor returns how many scheduled records will be appended to a partition.
func (v *ScheduleView) ScheduledFor(id topic.PartitionID) uint64 {
	size, _ := btree.Get(&v.scheduledFor, id)
	return size.records
}

// ScheduledBytesFor returns the sum of StoredBytes over the scheduled records for a partition.
func (v *ScheduleView) ScheduledBytesFor(id topic.PartitionID) uint64 {
	size, _ := btree.Get(&v.scheduledFor, id)
	return size.bytes
}

// ScheduledBytes returns the sum of StoredBytes over all scheduled records.
func (v *ScheduleView) ScheduledBytes() uint64 { return v.scheduledBytes }

// OldestScheduled is the lowest offset of the schedule that must be kept.
func (v *ScheduleView) OldestScheduled() topic.Offset {
	if s, ok := btree.First(&v.scheduledByOffset, 0); ok {
		return s.At
	}
	return math.MaxInt64
}

// ScheduledBelow returns at most limit records that are stored below an offset of the schedule, the lowest first.
func (v *ScheduleView) ScheduledBelow(end topic.Offset, limit int) (list []*Scheduled) {
	for s := range btree.All(&v.scheduledByOffset) {
		if s.At >= end || len(list) == limit {
			break
		}
		list = append(list, s)
	}
	return list
}

// IsScheduledAt reports whether the record at an offset of the schedule waits to be published.
func (v *ScheduleView) IsScheduledAt(at topic.Offset) bool {
	_, ok := btree.Get(&v.scheduledByOffset, at)
	return ok
}

// SchedulesAnyOf reports whether a removal has a record that waits to be published.
func (v *ScheduleView) SchedulesAnyOf(r *plan.Removal) bool {
	offsets := r.Offsets.From(r.Base)
	byOffset := &v.scheduledByOffset
	for s, ok := btree.First(byOffset, r.Base); ok && s.At < r.End; s, ok = btree.First(byOffset, s.At+1) {
		if offsets.Has(s.At) {
			return true
		}
	}
	return false
}
