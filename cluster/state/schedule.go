package state

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// scheduleTopic holds the scheduled records. No client can name it, and View.Topics leaves it out; storage, checkpoints
// and backups treat it like any other topic. The first scheduled record creates it.
const scheduleTopic topic.Name = "$schedule"

// ScheduleAheadMax is how far after log time a record may be due, in ms.
const ScheduleAheadMax = 366 * 24 * 60 * 60 * 1000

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

// Schedule stores one record until it is due. Publish names the target partition. But its epoch and sequence belong to
// the schedule: one sequence numbers all scheduled records of a producer, whatever their targets.
//
// In the result, Offset is the id of the record and DueMs the time when it is due. DueMs is 0 if the command is a
// repeat and the record is no longer scheduled.
type Schedule struct {
	DueMs   int64  // log time; if it is 0, DelayMs applies
	DelayMs uint64 // after the time of the entry
	Publish Publish

	Key, Digest, UntracedDigest [16]byte // as in PlainPublish

	// Credential describes the publisher's certificate for the leader that delivers the record; see package authz. It must
	// be empty without feature.Credentials.
	Credential []byte
}

// PublishScheduled appends a scheduled record to its target and removes it from the schedule, in one entry.
type PublishScheduled struct {
	ID            topic.Offset
	PolicyVersion uint64 // the policy that allows it now
	Info          batch.Info
	SPKI          [32]byte
	Records       []byte
}

func (c *PublishScheduled) fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.Uint(f, &c.PolicyVersion)
	infoFields(f, &c.Info)
	f.Fixed(c.SPKI[:])
	f.BinInPlace(&c.Records, math.MaxInt32)
	f.Require(len(c.Records) > 0, codec.ErrRange)
}

// CancelScheduled removes a scheduled record.
type CancelScheduled struct {
	ID    topic.Offset
	By    string // If set, the record must have this publisher.
	Admin string // the administrator who cancels the record, if By is empty
}

func (c *CancelScheduled) fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.Str(f, &c.By, principalBytesMax)
	codec.Str(f, &c.Admin, principalBytesMax)
}

// PostponeScheduled notes why a record could not be published, and when to try again.
type PostponeScheduled struct {
	ID     topic.Offset
	NextMs int64
	Reason string
}

func (c *PostponeScheduled) fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.UintMax(f, &c.NextMs, timeMsMax)
	f.Text(&c.Reason, reasonBytesMax)
}

// RequeueScheduled moves a scheduled record to the end of the schedule, by appending a copy. The schedule can only be
// trimmed from the front, so the record would otherwise keep later ones on disk that were published long ago.
type RequeueScheduled PublishScheduled

func (c *RequeueScheduled) fields(f *codec.Fields) { (*PublishScheduled)(c).fields(f) }

const scheduleFields = 5

// ScheduleOverheadBytes is the most that AppendSchedule adds to principal, records and credential.
const ScheduleOverheadBytes = PublishOverheadBytes + BatchOverheadBytes + 9 + 9 + 2*18 + 2*5 + untracedOverheadBytes

// AppendSchedule encodes c.
func AppendSchedule(dst []byte, c *Schedule) []byte {
	dst = appendScheduleHead(dst, c)
	dst = codec.AppendUint(dst, uint64(c.DueMs))
	dst = codec.AppendBin(codec.AppendBin(codec.AppendUint(dst, c.DelayMs), c.Key[:]), c.Digest[:])
	return codec.AppendBin(dst, AppendPublish(nil, &c.Publish)[2:])
}

// schedule is a decoded Schedule that points into the entry.
type schedule struct {
	Publish
	dueMs   int64
	delayMs int64

	key, digest, untracedDigest [16]byte
	credential                  []byte
}

// decodeSchedule reads a Schedule without copying its record.
func decodeSchedule(body []byte) (s schedule, err error) {
	c := codec.NewCursor(body)
	if c.Array(scheduleFields) != scheduleFields {
		c.Fail(codec.ErrCount)
	}

	s.dueMs = int64(c.UintMax(timeMsMax))
	s.delayMs = int64(c.UintMax(timeMsMax))
	keyBytes := copy(s.key[:], c.Bin(len(s.key)))
	digestBytes := copy(s.digest[:], c.Bin(len(s.digest)))
	if keyBytes != len(s.key) || digestBytes != len(s.digest) {
		c.Fail(codec.ErrShort)
	}

	// The last field is an encoded Publish, without its version and kind.
	inner := c.Bin(len(body))
	if c.Err() == nil && len(c.Rest()) > 0 {
		c.Fail(codec.ErrTrailing)
	}
	if err := c.Err(); err != nil {
		return s, fmt.Errorf("%w: schedule: %w", ErrMalformed, err)
	}
	if err := s.decode(inner); err != nil {
		return s, err
	}

	// Each scheduled record has its own id and can be cancelled alone, so a command carries exactly one.
	if len(s.Batches) != 1 || s.Batches[0].Info.Count != 1 {
		return s, fmt.Errorf("%w: several records wait as one", ErrMalformed)
	}
	return s, nil
}

// ScheduleCount is the number of scheduled records.
func (v *scheduleView) ScheduleCount() int { return btree.Len(&v.scheduled) }

// ScheduledRecord finds a scheduled record by id.
func (v *scheduleView) ScheduledRecord(id topic.Offset) (*Scheduled, bool) {
	return btree.Get(&v.scheduled, id)
}

// Schedule yields the scheduled records from an id on.
func (v *scheduleView) Schedule(from topic.Offset) iter.Seq[*Scheduled] {
	return btree.From(&v.scheduled, from)
}

// scheduleOf yields the scheduled records for a partition, the earliest first.
func (v *scheduleView) scheduleOf(target topic.PartitionID) iter.Seq[*Scheduled] {
	return func(yield func(*Scheduled) bool) {
		for s := range btree.From(&v.dueByTarget, pairKey(uint64(target), 0)) {
			if s.Target != target || !yield(s) {
				return
			}
		}
	}
}

// FirstScheduled returns at most limit records for the partitions that are true in targets, the earliest first.
func (v *scheduleView) FirstScheduled(targets map[topic.PartitionID]bool, limit int) (list []*Scheduled) {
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
func (v *scheduleView) OverdueFor(target topic.PartitionID, limit int) (overdue uint64) {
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
func (v *scheduleView) Due(nowMs int64, limit int) (list []*Scheduled) {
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
func (v *scheduleView) firstOfPublisher(from string) *Scheduled {
	for key, s := range btree.Entries(&v.dueByPublisher, from) {
		if key[:publisherPrefixBytes] == from[:publisherPrefixBytes] {
			return s
		}
		break
	}

	return nil
}

// HasScheduled reports whether a publisher has a scheduled record.
func (v *scheduleView) HasScheduled(publisher string) bool {
	prefix := (&Scheduled{By: publisher}).publisherKey()[:publisherPrefixBytes]
	return v.firstOfPublisher(prefix) != nil
}

// SchedulePartition is the partition that holds the scheduled records, or 0 if there never was one.
func (v *View) SchedulePartition() topic.PartitionID {
	if t, ok := btree.Get(&v.topics, scheduleTopic); ok {
		return t.Partitions[0]
	}
	return 0
}

// dueKey sorts by time, then by id.
func (s *Scheduled) dueKey() string { return pairKey(uint64(s.NextMs), uint64(s.ID)) }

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
func (v *scheduleView) putScheduled(s *Scheduled) {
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
func (v *scheduleView) removeScheduled(s *Scheduled) {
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
func (v *scheduleView) setScheduledFor(id topic.PartitionID, size scheduleSize) {
	v.scheduledBytes = v.scheduledBytes - v.ScheduledBytesFor(id) + size.bytes
	if size.records == 0 {
		btree.Delete(&v.scheduledFor, id)
		return
	}
	btree.Set(&v.scheduledFor, id, size)
}

// replaceFirstDue updates firstDue after a record has left dueByPublisher. key is its publisherKey.
func (v *scheduleView) replaceFirstDue(s *Scheduled, key string) {
	btree.Delete(&v.firstDue, s.dueKey())
	if first := v.firstOfPublisher(key[:publisherPrefixBytes]); first != nil {
		btree.Set(&v.firstDue, first.dueKey(), first)
	}
}

// removeFewScheduled removes the records for some partitions one by one, and calls removed for each.
func (v *scheduleView) removeFewScheduled(targets []topic.PartitionID, removed func(*Scheduled)) {
	for _, id := range targets {
		// The records are collected first, because a tree must not change while it is iterated.
		for _, s := range slices.Collect(v.scheduleOf(id)) {
			v.removeScheduled(s)
			removed(s)
		}
	}
}

// removeManyScheduled has the result of removeFewScheduled, but passes over the whole schedule.
func (v *scheduleView) removeManyScheduled(targets []topic.PartitionID, removed func(*Scheduled)) {
	isTarget := map[topic.PartitionID]bool{}
	for _, id := range targets {
		isTarget[id] = true
		v.setScheduledFor(id, scheduleSize{})

		first := pairKey(uint64(id), 0)
		last := pairKey(uint64(id), math.MaxUint64) // No record is due that late.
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
func (v *scheduleView) ScheduledFor(id topic.PartitionID) uint64 {
	size, _ := btree.Get(&v.scheduledFor, id)
	return size.records
}

// ScheduledBytesFor returns the sum of StoredBytes over the scheduled records for a partition.
func (v *scheduleView) ScheduledBytesFor(id topic.PartitionID) uint64 {
	size, _ := btree.Get(&v.scheduledFor, id)
	return size.bytes
}

// ScheduledBytes returns the sum of StoredBytes over all scheduled records.
func (v *scheduleView) ScheduledBytes() uint64 { return v.scheduledBytes }

// oldestScheduled is the lowest offset of the schedule that must be kept.
func (v *scheduleView) oldestScheduled() topic.Offset {
	if s, ok := btree.First(&v.scheduledByOffset, 0); ok {
		return s.At
	}
	return math.MaxInt64
}

// ScheduledBelow returns at most limit records that are stored below an offset of the schedule, the lowest first.
func (v *scheduleView) ScheduledBelow(end topic.Offset, limit int) (list []*Scheduled) {
	for s := range btree.All(&v.scheduledByOffset) {
		if s.At >= end || len(list) == limit {
			break
		}
		list = append(list, s)
	}
	return list
}

// IsScheduledAt reports whether the record at an offset of the schedule waits to be published.
func (v *scheduleView) IsScheduledAt(at topic.Offset) bool {
	_, ok := btree.Get(&v.scheduledByOffset, at)
	return ok
}

// schedulesAnyOf reports whether a removal has a record that waits to be published.
func (v *scheduleView) schedulesAnyOf(r *plan.Removal) bool {
	offsets := r.Offsets.From(r.Base)
	byOffset := &v.scheduledByOffset
	for s, ok := btree.First(byOffset, r.Base); ok && s.At < r.End; s, ok = btree.First(byOffset, s.At+1) {
		if offsets.Has(s.At) {
			return true
		}
	}
	return false
}
