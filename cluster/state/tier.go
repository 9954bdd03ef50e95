package state

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the commands of the tier.
const (
	TierChangesMax = 1_000 // changes in one command: about 200 KiB
	TierObjectsMax = 64    // objects that one change adds
	GCSnapshotsMax = 1_100 // enough for one a day for three years
)

// TierObject names an object of a partition in the bucket. Package tier has the formats.
type TierObject struct {
	Cluster string // the ID of the cluster that wrote the object
	At      uint64 // the last entry that its writer had applied
	Writer  WriterID
	Random  uint32
}

// ObjectRange is a range of bytes in an object, with their hash.
type ObjectRange struct {
	TierObject
	Pos, Size int64
	Sum       [32]byte // SHA-256 of the stored bytes
}

// Fields encodes or decodes the range.
func (r *ObjectRange) Fields(f *codec.Fields) {
	codec.Str(f, &r.Cluster, clusterIDBytesMax)
	codec.Uint(f, &r.At)
	codec.Uint(f, &r.Writer)
	codec.Uint(f, &r.Random)
	codec.UintMax(f, &r.Pos, math.MaxUint32)
	codec.UintMax(f, &r.Size, math.MaxInt32)
	f.Fixed(r.Sum[:])
}

// TierKey is the secret from which the keys of objects are derived.
type TierKey [32]byte

// Format prints nothing of the key.
func (TierKey) Format(f fmt.State, _ rune) { fmt.Fprint(f, "(key)") }

// MarshalText keeps the key out of logs in JSON.
func (TierKey) MarshalText() ([]byte, error) { return []byte("(key)"), nil }

// Tier describes the records of a partition that only the bucket has: those from Partition.Low to End-1. The size of
// this description is bounded, however many records there are. It is never changed in place.
type Tier struct {
	Key     TierKey
	Links   []TierLink    // the oldest first; there is at least one
	Lost    []OffsetRange // the ranges that an administrator has given up, in order
	Bytes   uint64        // the size of the stored batches, in whole blocks; too high while Counted differs from Gone
	Counted topic.Offset  // the result of Gone when Bytes was last counted
	FirstMs int64         // no record was appended earlier; log time

	// Replaced is set if the first object was rewritten without its deleted records, and links to the original. The
	// original stays in the bucket for a while, and is read if a replica of the bucket lacks the copy yet.
	Replaced []TierLink

	// These follow from Links.
	End    topic.Offset
	LastMs int64 // no record was appended later
	MaxMs  int64 // no record has a larger timestamp
}

// Fields encodes or decodes the tier.
func (t *Tier) Fields(f *codec.Fields) {
	f.Fixed(t.Key[:])
	TierLinksFields(f, &t.Links, TierLinksMax)
	TierLinksFields(f, &t.Replaced, 1)
	codec.Packed(f, &t.Lost, TierLostMax, (*OffsetRange).fields)
	codec.Uint(f, &t.Bytes)
	codec.UintMax(f, &t.Counted, math.MaxInt64)
	codec.UintMax(f, &t.FirstMs, timeMsMax)

	if f.Reading() {
		t.setLinks(t.Links)
	}
}

// setLinks sets the links, and the fields that are derived from them.
func (t *Tier) setLinks(links []TierLink) {
	t.Links = links
	t.MaxMs = 0

	for i := range links {
		t.End = links[i].Next
		t.LastMs = links[i].LastMs
		t.MaxMs = max(t.MaxMs, links[i].MaxMs)
	}
}

// BytesAfter returns the size of the objects that follow one of the tier's objects.
func (t *Tier) BytesAfter(l *TierLink) uint64 {
	return t.Links[len(t.Links)-1].TotalBytes - l.TotalBytes
}

// Trimmed returns the tier after its first offset has risen, or nil if nothing is left. t may be nil.
//
// Only the bucket knows the sizes of single blocks. So this subtracts what is certain to be gone, and the leader counts
// the rest later. An estimate could be too low, and would let a tenant store more than its quota.
func (t *Tier) Trimmed(low topic.Offset) *Tier {
	if t == nil || low >= t.End {
		return nil
	}

	kept := slices.IndexFunc(t.Links, func(l TierLink) bool { return l.Next > low })
	rest := *t
	rest.setLinks(t.Links[kept:])
	rest.Lost = t.lostFrom(low)
	if kept > 0 {
		rest.Replaced = nil
	}

	// Old objects may have no link. If low lies in such a gap, only the objects up to the previous link are certain to be
	// gone.
	if first := &t.Links[kept]; first.Base <= low {
		rest.Bytes = min(t.Bytes, first.Bytes+t.BytesAfter(first))
	} else if kept > 0 {
		rest.Bytes = min(t.Bytes, t.BytesAfter(&t.Links[kept-1]))
	}

	return &rest
}

// Local returns the first offset that the disks must have. Records from Low up to it are in the bucket.
func (p *Partition) Local() topic.Offset {
	if p.Tier != nil {
		return p.Tier.End
	}
	return p.Low
}

func (p *partition) local() topic.Offset { return (&Partition{Low: p.low, Tier: p.tier}).Local() }

// Tiering is what a cluster knows about its tier as a whole.
type Tiering struct {
	// ID is random, and names the marker object that identifies the bucket. It is empty if nothing was ever offloaded.
	ID string

	Changed     uint64       // the index of the entry with the last ChangeTiers
	GCSnapshots []GCSnapshot // the oldest first; never changed in place
	Swept       uint64       // the Index of the newest snapshot after which a sweep has finished
}

// GCSnapshot refers to a copy of all tiers as of one entry, which is stored in the bucket for garbage collection. If an
// object's upload began before that entry and the snapshot does not lead to it, no later state needs the object
// (docs/internals/tiering.md).
type GCSnapshot struct {
	Index    uint64 // the index of that entry
	TimeMs   int64
	Key      TierKey
	Location ObjectRange // where the copy is stored
}

func (s *GCSnapshot) fields(f *codec.Fields) {
	codec.Uint(f, &s.Index)
	codec.UintMax(f, &s.TimeMs, timeMsMax)
	f.Fixed(s.Key[:])
	s.Location.Fields(f)
}

// LastGCSnapshot returns the newest snapshot, or the zero value.
func (t *Tiering) LastGCSnapshot() GCSnapshot {
	if len(t.GCSnapshots) == 0 {
		return GCSnapshot{}
	}
	return t.GCSnapshots[len(t.GCSnapshots)-1]
}

// Tiering returns the state of the tier as a whole.
func (v *tierView) Tiering() *Tiering { return &v.tiering }

// TierBytes returns the size of the records that only the bucket has, and the number of partitions with such records.
func (v *View) TierBytes() (bytes uint64, partitions int) {
	if v.tiering.ID == "" {
		return 0, 0
	}

	for p := range btree.All(&v.partitions) {
		if p.Tier != nil {
			bytes += p.Tier.Bytes
			partitions++
		}
	}
	return bytes, partitions
}

// BeginTiering ties the cluster to the bucket whose marker object has this ID. It fails while records of the cluster
// are in another bucket.
type BeginTiering struct{ ID string }

func (c *BeginTiering) fields(f *codec.Fields) { codec.Str(f, &c.ID, clusterIDBytesMax) }

func (tm *tierMachine) onBeginTiering(c *BeginTiering, _ *Effects) Result {
	if c.ID == tm.tiering.ID {
		return Result{}
	}

	for _, part := range tm.m.parts {
		if part.tier != nil {
			return Result{Status: StatusConflict, Text: "another bucket has records of this cluster"}
		}
	}

	tm.tiering = Tiering{ID: c.ID}
	return Result{}
}

// ChangeTiers updates the tiers of partitions, after their new objects were uploaded. Where a tier grows, the disks
// drop the records. A change is left out if its partition is gone, has another tier than expected, or is no longer
// tiered. Result.Count is the number of changes that were applied.
type ChangeTiers struct {
	ID      string // must equal Tiering.ID
	At      uint64 // TierObject.At of the new objects; the command fails if a GCSnapshot is newer
	Changes []TierChange
}

// TierChange changes the tier of one partition.
type TierChange struct {
	Partition topic.PartitionID
	Key       TierKey
	Before    topic.Offset // the End that the tier must have before the change; 0 if there must be no tier
	Low       topic.Offset // Records below this offset are deleted.

	// Normally, Objects are appended to the tier. If the first object was rewritten instead, Objects has only the copy,
	// which begins at Low, and Replaced has the original.
	Objects, Replaced []TierLink

	// The new values of the tier.
	Bytes   uint64
	Counted topic.Offset
	FirstMs int64
}

// Changed returns the tier old, which may be nil, with the change applied. The result is neither trimmed nor thinned.
func (c *TierChange) Changed(old *Tier) *Tier {
	t := &Tier{Key: c.Key, Bytes: c.Bytes, Counted: c.Counted, FirstMs: c.FirstMs}
	if old != nil {
		t.Links = old.Links
		t.Lost = old.Lost
		t.Replaced = old.Replaced
	}

	if c.replacesFirst() {
		later := slices.DeleteFunc(slices.Clone(t.Links), func(l TierLink) bool { return l.Next <= c.Objects[0].Next })
		t.setLinks(slices.Concat(c.Objects, later))
		t.Replaced = c.Replaced
	} else {
		t.setLinks(slices.Concat(t.Links, c.Objects))
	}

	return t
}

// replacesFirst reports whether the change replaces the tier's first object, instead of appending objects.
func (c *TierChange) replacesFirst() bool {
	return len(c.Objects) == 1 && c.Objects[0].Next <= c.Before
}

func (c *ChangeTiers) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, clusterIDBytesMax)
	codec.Uint(f, &c.At)
	codec.Packed(f, &c.Changes, TierChangesMax, func(c *TierChange, f *codec.Fields) {
		codec.Uint(f, &c.Partition)
		f.Fixed(c.Key[:])
		codec.UintMax(f, &c.Before, math.MaxInt64)
		codec.UintMax(f, &c.Low, math.MaxInt64)
		TierLinksFields(f, &c.Objects, TierObjectsMax)
		TierLinksFields(f, &c.Replaced, 1)
		codec.Uint(f, &c.Bytes)
		codec.UintMax(f, &c.Counted, math.MaxInt64)
		codec.UintMax(f, &c.FirstMs, timeMsMax)
	})
}

func (tm *tierMachine) onChangeTiers(c *ChangeTiers, e *Effects) (r Result) {
	m := tm.m

	// An upload that began before the newest GC snapshot is not in it, so a sweep may delete its objects as garbage.
	if t := &tm.tiering; c.ID == "" || c.ID != t.ID || c.At < t.LastGCSnapshot().Index {
		return Result{Status: StatusConflict, Text: "the objects are in another bucket, or may have been swept"}
	}
	tm.tiering.Changed = m.next.applied

	for i := range c.Changes {
		change := &c.Changes[i]
		part := m.parts[change.Partition]
		if part == nil || !tm.mayChangeTier(part, change) {
			continue
		}

		// Storage sees an ordinary trim, but the partition's low offset stays: readers get the records from the bucket.
		changed := change.Changed(part.tier)
		if changed.End > part.local() {
			e.Trimmed = append(e.Trimmed, LowOffset{part.id, changed.End})
		}

		// Retention may have raised the low offset during the upload, so the new tier is trimmed to the current one.
		m.topics.trim(part, change.Low, e)
		part.tier = changed.Trimmed(part.low)
		m.markDirty(part)
		r.Count++
	}

	tm.thinTiers()
	return r
}

// mayChangeTier reports whether a change was prepared for the partition's current tier, and leaves no gap in it.
func (tm *tierMachine) mayChangeTier(part *partition, c *TierChange) bool {
	switch {
	case c.Low > part.local(): // The change would delete records that are only on the disks.
		return false
	case part.tier == nil && c.Before != 0:
		return false
	case part.tier != nil && (c.Before != part.tier.End || c.Key != part.tier.Key):
		return false
	case len(c.Objects) == 0: // The change only trims the tier, or corrects its size.
		return part.tier != nil
	case c.replacesFirst():
		return c.Objects[0].Base == c.Low && c.Low < c.Objects[0].Next
	}

	end := max(c.Before, c.Low)
	for _, object := range c.Objects {
		if object.Base != end || object.Next <= end {
			return false
		}
		end = object.Next
	}

	// Records of open transactions must stay on the disks, because their outcome is not known yet.
	tiered := tm.m.next.TopicByIncarnation(part.incarnation).Spec.Tiered
	return tiered && end > part.local() && end <= tm.m.next.Stable(part.id)
}

// ChangeGCSnapshots adds a GCSnapshot, forgets old ones, and records the progress of sweeps. Adding fails if any tier
// has changed since the snapshot's entry.
type ChangeGCSnapshots struct {
	ID     string     // must equal Tiering.ID
	Add    GCSnapshot // ignored if its Index is 0
	Forget []uint64   // the Index of each snapshot to forget; the newest snapshot always stays
	Swept  uint64     // raises Tiering.Swept
}

func (c *ChangeGCSnapshots) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, clusterIDBytesMax)
	c.Add.fields(f)
	codec.List(f, &c.Forget, GCSnapshotsMax, codec.Uint[uint64])
	codec.Uint(f, &c.Swept)
}

func (tm *tierMachine) onChangeGCSnapshots(c *ChangeGCSnapshots, _ *Effects) Result {
	t := &tm.tiering
	last := t.LastGCSnapshot().Index
	snapshots := slices.DeleteFunc(slices.Clone(t.GCSnapshots), func(snapshot GCSnapshot) bool {
		return snapshot.Index != last && slices.Contains(c.Forget, snapshot.Index)
	})

	// A snapshot from before the last ChangeTiers could lack objects that are in use, and a sweep would delete them.
	adds := c.Add.Index > 0
	upToDate := c.Add.Index >= t.Changed && c.Add.Index > last && c.Add.Index < tm.m.next.applied
	mayAdd := upToDate && len(snapshots) != GCSnapshotsMax
	if c.ID == "" || c.ID != t.ID || adds && !mayAdd {
		return Result{Status: StatusConflict, Text: "the tier has changed meanwhile"}
	}
	if adds {
		snapshots = append(snapshots, c.Add)
	}

	t.GCSnapshots = snapshots
	t.Swept = max(t.Swept, min(c.Swept, last))
	return Result{}
}

// checkTiered checks a topic's new settings against tiering. partitions are those that the topic has so far.
func (tm *tierMachine) checkTiered(name topic.Name, partitions []topic.PartitionID, spec *Spec) error {
	if spec.Tiered && strings.HasPrefix(string(name), "$") {
		return fmt.Errorf("topic %s belongs to the broker, and cannot be tiered", name)
	}

	for _, id := range partitions {
		if (spec.Compact || spec.Queue) && tm.m.parts[id].tier != nil {
			return fmt.Errorf("topic %s has records in the bucket, so it can be neither compacted nor a queue; purge "+
				"them first, or copy it to a new topic", name)
		}
	}
	return nil
}

func (t *Tiering) item(f *codec.Fields) {
	codec.Str(f, &t.ID, clusterIDBytesMax)
	f.Uints(&t.Changed, &t.Swept)
	codec.Packed(f, &t.GCSnapshots, GCSnapshotsMax, (*GCSnapshot).fields)
}

func tierItem(id *topic.PartitionID, t *Tier) itemFields {
	return func(f *codec.Fields) { codec.Uint(f, id); t.Fields(f) }
}
