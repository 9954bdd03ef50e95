package state

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the commands of the tier.
const (
	TierChangesMax = 1_000 // about 200 KiB
	TierObjectsMax = 64    // that one change adds
	TierMarksMax   = 1_100 // one for each day of three years
)

// TierObject names an object of a partition in the bucket. Package tier has the formats.
type TierObject struct {
	Cluster string // that wrote it
	At      uint64 // the last entry that its writer had applied
	Writer  WriterID
	Random  uint32
}

// TierPart is a range of an object.
type TierPart struct {
	TierObject
	Pos, Size int64
	Sum       [32]byte // SHA-256 of the stored bytes
}

// Fields visits the part.
func (p *TierPart) Fields(f *codec.Fields) {
	codec.Str(f, &p.Cluster, clusterIDBytesMax)
	codec.Uint(f, &p.At)
	codec.Uint(f, &p.Writer)
	codec.Uint(f, &p.Random)
	codec.UintMax(f, &p.Pos, math.MaxUint32)
	codec.UintMax(f, &p.Size, math.MaxInt32)
	f.Fixed(p.Sum[:])
}

// TierKey is the secret from which the keys of objects are derived.
type TierKey [32]byte

// Format prints nothing of the key.
func (TierKey) Format(f fmt.State, _ rune) { fmt.Fprint(f, "(key)") }

// MarshalText keeps the key out of logs in JSON.
func (TierKey) MarshalText() ([]byte, error) { return []byte("(key)"), nil }

// Tier describes the records of a partition that only the bucket has: those from Partition.Low to End-1. Its size has a
// limit that does not depend on how many they are. It is never changed in place.
type Tier struct {
	Key     TierKey
	Links   []TierLink    // the oldest first; there is at least one
	Lost    []OffsetRange // that an administrator has given up, in order
	Bytes   uint64        // of stored batches, in whole blocks; too high while Counted differs from Gone
	Counted topic.Offset  // what Gone returned when Bytes was last counted
	FirstMs int64         // no record was appended earlier; log time

	// Replaced has the object from which the first one was copied, if it was. That stays in the bucket for a while, and
	// stands in if a replica of the bucket lacks the copy.
	Replaced []TierLink

	// These follow from Links.
	End    topic.Offset
	LastMs int64 // no record was appended later
	MaxMs  int64 // no record has a larger timestamp
}

// Fields visits the tier.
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

// setLinks sets the links, and all that follows from them.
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
	ID      string     // random; an object with this name marks the bucket. "" = nothing was ever offloaded
	Changed uint64     // the entry of the last ChangeTiers
	Marks   []TierMark // the oldest first; never changed in place
	Swept   uint64     // the Index of the last mark after which a sweep has ended
}

// TierMark is a copy, in the bucket, of all tiers as of one entry. No later state needs an object that was begun before
// that entry, and that the copy does not lead to.
type TierMark struct {
	Index  uint64
	TimeMs int64
	Key    TierKey
	Part   TierPart
}

func (t *TierMark) fields(f *codec.Fields) {
	codec.Uint(f, &t.Index)
	codec.UintMax(f, &t.TimeMs, timeMsMax)
	f.Fixed(t.Key[:])
	t.Part.Fields(f)
}

// LastMark returns the newest mark, or the zero value.
func (t *Tiering) LastMark() TierMark {
	if len(t.Marks) == 0 {
		return TierMark{}
	}
	return t.Marks[len(t.Marks)-1]
}

// Tiering returns the state of the tier as a whole.
func (v *View) Tiering() *Tiering { return &v.tiering }

// TierBytes returns the size of the records that only the bucket has, and in how many partitions they are.
func (v *View) TierBytes() (bytes uint64, partitions int) {
	if v.tiering.ID == "" {
		return 0, 0
	}
	for p := range v.parts.all() {
		if p.Tier != nil {
			bytes += p.Tier.Bytes
			partitions++
		}
	}
	return bytes, partitions
}

// BeginTiering ties the cluster to the bucket that has the marker of an ID. It fails while another bucket has records.
type BeginTiering struct{ ID string }

func (c *BeginTiering) fields(f *codec.Fields) { codec.Str(f, &c.ID, clusterIDBytesMax) }

func (m *Machine) onBeginTiering(c *BeginTiering, _ *Effects) Result {
	if c.ID == m.next.tiering.ID {
		return Result{}
	}
	for _, part := range m.parts {
		if part.tier != nil {
			return Result{Status: StatusConflict, Text: "another bucket has records of this cluster"}
		}
	}
	m.next.tiering = Tiering{ID: c.ID}
	return Result{}
}

// ChangeTiers gives partitions new tiers, whose objects are in the bucket. Where a tier grows, the disks drop the
// records. A change is left out if its partition is gone, has another tier than expected, or is no longer tiered.
// Result.Count is the number of the others.
type ChangeTiers struct {
	ID      string // as in Tiering
	At      uint64 // as in the names of the new objects; the command fails after a later mark
	Changes []TierChange
}

// TierChange changes the tier of one partition.
type TierChange struct {
	Partition topic.PartitionID
	Key       TierKey
	Before    topic.Offset // the End of the tier that it changes; 0 = there is none
	Low       topic.Offset // records below it are deleted

	// Objects continue the tier. Or there is a single one that begins at Low, and is a copy of Replaced.
	Objects, Replaced []TierLink

	// The new values of the tier.
	Bytes   uint64
	Counted topic.Offset
	FirstMs int64
}

// Changed returns what becomes of a tier, which may be nil. The result is neither trimmed nor thinned.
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

func (m *Machine) onChangeTiers(c *ChangeTiers, e *Effects) (r Result) {
	if t := &m.next.tiering; c.ID == "" || c.ID != t.ID || c.At < t.LastMark().Index {
		return Result{Status: StatusConflict, Text: "the objects are in another bucket, or may have been swept"}
	}
	m.next.tiering.Changed = m.next.applied

	for i := range c.Changes {
		change := &c.Changes[i]
		part := m.parts[change.Partition]
		if part == nil || !m.mayChangeTier(part, change) {
			continue
		}

		changed := change.Changed(part.tier)
		if changed.End > part.local() {
			e.Trimmed = append(e.Trimmed, LowOffset{part.id, changed.End})
		}

		m.trim(part, change.Low, e)
		part.tier = changed.Trimmed(part.low)
		m.markDirty(part)
		r.Count++
	}

	m.thinTiers()
	return r
}

// mayChangeTier reports whether a change was made for the tier that the partition has, and leaves no hole in it.
func (m *Machine) mayChangeTier(part *partition, c *TierChange) bool {
	switch {
	case c.Low > part.local():
		return false
	case part.tier == nil && c.Before != 0:
		return false
	case part.tier != nil && (c.Before != part.tier.End || c.Key != part.tier.Key):
		return false
	case len(c.Objects) == 0:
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

	tiered := m.next.TopicByIncarnation(part.incarnation).Spec.Tiered
	return tiered && end > part.local() && end <= m.next.Stable(part.id)
}

// MarkTiers adds a mark, unless its Index is 0, and forgets others. It fails if a tier has changed since that entry.
type MarkTiers struct {
	ID     string // as in Tiering
	Add    TierMark
	Forget []uint64 // by Index; the newest one stays
	Swept  uint64   // raises Tiering.Swept
}

func (c *MarkTiers) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, clusterIDBytesMax)
	c.Add.fields(f)
	codec.List(f, &c.Forget, TierMarksMax, codec.Uint[uint64])
	codec.Uint(f, &c.Swept)
}

func (m *Machine) onMarkTiers(c *MarkTiers, _ *Effects) Result {
	t := &m.next.tiering
	last := t.LastMark().Index
	marks := slices.DeleteFunc(slices.Clone(t.Marks), func(mark TierMark) bool {
		return mark.Index != last && slices.Contains(c.Forget, mark.Index)
	})
	adds := c.Add.Index > 0
	if c.ID == "" || c.ID != t.ID || adds && (c.Add.Index < t.Changed || c.Add.Index <= last ||
		c.Add.Index >= m.next.applied || len(marks) == TierMarksMax) {
		return Result{Status: StatusConflict, Text: "the tier has changed meanwhile"}
	} else if adds {
		marks = append(marks, c.Add)
	}

	t.Marks = marks
	t.Swept = max(t.Swept, min(c.Swept, last))
	return Result{}
}

// checkTiered says why a topic cannot have new settings. It has the partitions of its old ones.
func (m *Machine) checkTiered(name topic.Name, partitions []topic.PartitionID, spec *Spec) error {
	if spec.Tiered && strings.HasPrefix(string(name), "$") {
		return fmt.Errorf("topic %s belongs to the broker, and cannot be tiered", name)
	}
	for _, id := range partitions {
		if (spec.Compact || spec.Queue) && m.parts[id].tier != nil {
			return fmt.Errorf("topic %s has records in the bucket, so it can be neither compacted nor a queue; purge "+
				"them first, or copy it to a new topic", name)
		}
	}
	return nil
}

func (t *Tiering) item(f *codec.Fields) {
	codec.Str(f, &t.ID, clusterIDBytesMax)
	f.Uints(&t.Changed, &t.Swept)
	codec.Packed(f, &t.Marks, TierMarksMax, (*TierMark).fields)
}

func tierItem(id *topic.PartitionID, t *Tier) itemFields {
	return func(f *codec.Fields) { codec.Uint(f, id); t.Fields(f) }
}

// tiers writes no chunk if nothing was ever offloaded.
func (c *Checkpoint) tiers(w *chunkWriter) {
	if c.view.tiering.ID == "" {
		return
	}
	w.begin(chunkTiers)
	w.put(c.view.tiering.item)
	for p := range c.view.parts.all() {
		if p.Tier != nil && !w.add(tierItem(&p.ID, p.Tier)) {
			return
		}
	}
}

func (r *restorer) tiering(c *codec.Cursor) error {
	if t := &r.m.next.tiering; read(c, t.item) && t.ID == "" {
		return checkpointError("the tier has no ID")
	}
	return nil
}

func (r *restorer) tier(c *codec.Cursor) error {
	var id topic.PartitionID
	t := new(Tier)
	if !read(c, tierItem(&id, t)) {
		return nil
	}
	part := r.m.parts[id]
	if part == nil || id <= r.lastTier || t.End <= part.low || t.End > part.next {
		return checkpointError("the tier of partition %d has no partition, does not fit it, or is out of order", id)
	}
	part.tier, r.lastTier = t, id
	return nil
}
