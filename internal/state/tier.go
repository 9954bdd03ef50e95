package state

import (
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the commands of the tier.
const (
	TierChangesMax = 1_000 // about 200 KiB
	TierMarksMax   = 32
)

// TierObject names an object of a partition in the bucket. Package tier has the formats.
type TierObject struct {
	Cluster string // that wrote it
	At      uint64 // the last entry that its writer had applied
	Random  uint64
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
	f.Uints(&p.At, &p.Random)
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

// Tier describes the records of a partition that only the bucket has: those from Partition.Low to End-1. Its size does
// not depend on how many they are.
type Tier struct {
	End     topic.Offset
	Key     TierKey
	Head    TierPart // the list that leads to all objects
	Bytes   uint64   // of stored batches; after a purge it is an estimate
	FirstMs int64    // no record was appended earlier; log time
	LastMs  int64    // or later
	MaxMs   int64    // no record has a larger timestamp
}

// Fields visits the tier.
func (t *Tier) Fields(f *codec.Fields) {
	codec.UintMax(f, &t.End, math.MaxInt64)
	f.Fixed(t.Key[:])
	t.Head.Fields(f)
	codec.Uint(f, &t.Bytes)
	codec.UintMax(f, &t.FirstMs, timeMsMax)
	codec.UintMax(f, &t.LastMs, timeMsMax)
	codec.UintMax(f, &t.MaxMs, math.MaxInt64)
}

// trimmed returns the tier after its first offset has risen, or nil if nothing is left. t may be nil.
func (t *Tier) trimmed(old, low topic.Offset) *Tier {
	if t == nil || low >= t.End {
		return nil
	}
	rest := *t
	hi, lo := bits.Mul64(t.Bytes, uint64(t.End-low))
	rest.Bytes, _ = bits.Div64(hi, lo, uint64(t.End-old))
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
			bytes, partitions = bytes+p.Tier.Bytes, partitions+1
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
// records. A change is left out if its partition is gone, has another head than expected, or is no longer tiered.
// Result.Count is the number of the others.
type ChangeTiers struct {
	ID      string // as in Tiering
	At      uint64 // as in the names of the new objects; the command fails after a later mark
	Changes []TierChange
}

// TierChange is the new tier of one partition.
type TierChange struct {
	Partition topic.PartitionID
	Before    [32]byte     // the sum of the head that it replaces; zero = none
	Low       topic.Offset // from which the tier counts; records below it are deleted
	Tier      Tier
}

func (c *ChangeTiers) fields(f *codec.Fields) {
	codec.Str(f, &c.ID, clusterIDBytesMax)
	codec.Uint(f, &c.At)
	codec.Packed(f, &c.Changes, TierChangesMax, func(c *TierChange, f *codec.Fields) {
		codec.Uint(f, &c.Partition)
		f.Fixed(c.Before[:])
		codec.UintMax(f, &c.Low, math.MaxInt64)
		c.Tier.Fields(f)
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
		if change.Tier.End > part.local() {
			e.Trimmed = append(e.Trimmed, LowOffset{part.id, change.Tier.End})
		}
		m.trim(part, change.Low, e)
		part.tier = change.Tier.trimmed(change.Low, part.low)
		m.markDirty(part)
		r.Count++
	}
	return r
}

func (m *Machine) mayChangeTier(part *partition, c *TierChange) bool {
	var head [32]byte
	if part.tier != nil {
		head = part.tier.Head.Sum
	}
	if c.Before != head || c.Low > c.Tier.End || c.Tier.End < part.local() {
		return false
	} else if c.Tier.End == part.local() {
		return true
	}
	return m.next.TopicByIncarnation(part.incarnation).Spec.Tiered && c.Tier.End <= m.next.Stable(part.id) &&
		(part.tier != nil || c.Low <= part.low)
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
	t.Marks, t.Swept = marks, max(t.Swept, min(c.Swept, last))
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
