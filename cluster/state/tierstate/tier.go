package tierstate

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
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
	codec.Str(f, &r.Cluster, field.ClusterIDBytesMax)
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
	Links   []TierLink          // the oldest first; there is at least one
	Lost    []topic.OffsetRange // the ranges that an administrator has given up, in order
	Bytes   uint64              // of the stored batches, in whole blocks; too high while Counted differs from Gone
	Counted topic.Offset        // the result of Gone when Bytes was last counted
	FirstMs int64               // no record was appended earlier; log time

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
	codec.Packed(f, &t.Lost, TierLostMax, field.OffsetRange)
	codec.Uint(f, &t.Bytes)
	codec.UintMax(f, &t.Counted, math.MaxInt64)
	codec.UintMax(f, &t.FirstMs, field.TimeMsMax)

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
	rest.Lost = t.LostFrom(low)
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

	if c.ReplacesFirst() {
		later := slices.DeleteFunc(slices.Clone(t.Links), func(l TierLink) bool { return l.Next <= c.Objects[0].Next })
		t.setLinks(slices.Concat(c.Objects, later))
		t.Replaced = c.Replaced
	} else {
		t.setLinks(slices.Concat(t.Links, c.Objects))
	}

	return t
}

// ReplacesFirst reports whether the change replaces the tier's first object, instead of appending objects.
func (c *TierChange) ReplacesFirst() bool {
	return len(c.Objects) == 1 && c.Objects[0].Next <= c.Before
}
