package tierstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// TierView is the part of a View that has the tier and its writers. The Tier of a partition is in its Partition.
type TierView struct {
	tiering Tiering
	writers Writers
}

// Machine changes a TierView, and restores it from a checkpoint.
type Machine struct{ *TierView }

// Begin ties the cluster to the bucket with this ID, and forgets what it knew of another one.
func (m Machine) Begin(id string) { m.tiering = Tiering{ID: id} }

// AcceptChange reports whether the tiers may get objects of a bucket whose uploads began at the entry at. If so, it
// notes that the entry index changes tiers.
func (m Machine) AcceptChange(id string, at, index uint64) bool {
	// An upload that began before the newest GC snapshot is not in it, so a sweep may delete its objects as garbage.
	if id == "" || id != m.tiering.ID || at < m.tiering.LastGCSnapshot().Index {
		return false
	}

	m.tiering.Changed = index
	return true
}

// ForgetGCSnapshots makes the next sweep check at once which objects are left.
func (m Machine) ForgetGCSnapshots() { m.tiering.GCSnapshots = nil }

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
// (docs/internals/recovery.md).
type GCSnapshot struct {
	Index    uint64 // the index of that entry
	TimeMs   int64
	Key      TierKey
	Location ObjectRange // where the copy is stored
}

func (s *GCSnapshot) Fields(f *codec.Fields) {
	codec.Uint(f, &s.Index)
	codec.UintMax(f, &s.TimeMs, field.TimeMsMax)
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
func (v *TierView) Tiering() *Tiering { return &v.tiering }

// ChangeGCSnapshots adds a GCSnapshot, forgets old ones, and records the progress of sweeps. Adding fails if any tier
// has changed since the snapshot's entry.
type ChangeGCSnapshots struct {
	ID     string     // must equal Tiering.ID
	Add    GCSnapshot // ignored if its Index is 0
	Forget []uint64   // the Index of each snapshot to forget; the newest snapshot always stays
	Swept  uint64     // raises Tiering.Swept
}

func (c *ChangeGCSnapshots) Fields(f *codec.Fields) {
	codec.Str(f, &c.ID, field.ClusterIDBytesMax)
	c.Add.Fields(f)
	codec.List(f, &c.Forget, GCSnapshotsMax, codec.Uint[uint64])
	codec.Uint(f, &c.Swept)
}

// ChangeGCSnapshots applies the command of the entry index. It returns false if the tier has changed meanwhile.
func (m Machine) ChangeGCSnapshots(c *ChangeGCSnapshots, index uint64) bool {
	t := &m.tiering
	last := t.LastGCSnapshot().Index
	snapshots := slices.DeleteFunc(slices.Clone(t.GCSnapshots), func(snapshot GCSnapshot) bool {
		return snapshot.Index != last && slices.Contains(c.Forget, snapshot.Index)
	})

	// A snapshot from before the last ChangeTiers could lack objects that are in use, and a sweep would delete them.
	adds := c.Add.Index > 0
	upToDate := c.Add.Index >= t.Changed && c.Add.Index > last && c.Add.Index < index
	mayAdd := upToDate && len(snapshots) != GCSnapshotsMax
	if c.ID == "" || c.ID != t.ID || adds && !mayAdd {
		return false
	}
	if adds {
		snapshots = append(snapshots, c.Add)
	}

	t.GCSnapshots = snapshots
	t.Swept = max(t.Swept, min(c.Swept, last))
	return true
}
