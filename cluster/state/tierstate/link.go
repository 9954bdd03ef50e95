package tierstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The tiered partitions share a budget of links equally, but each gets from TierLinksMin to TierLinksMax. A link takes
// about 100 bytes of a checkpoint.
const (
	TierLinksMax = 128
	TierLinksMin = 16

	tierLinksBudget = 32 << 10
	sparseLinksMax  = 32 // the most links that a partition spends on its older objects, and never more than half
)

// LinksFor returns how many links each of so many tiered partitions may have.
func LinksFor(partitions int) int {
	return min(max(tierLinksBudget/partitions, TierLinksMin), TierLinksMax)
}

// TierLink describes one object with records, and vouches for it with the hash of its table.
//
// The state has links to the newest objects of a partition, and to ever fewer of the older ones. The table of an object
// repeats the links that the state had when it was written. So the links form a skip list in which many objects lead to
// each earlier one, and a missing object hides no other (docs/internals/recovery.md).
type TierLink struct {
	Number     uint32       // the object's sequence number in the tier
	Base, Next topic.Offset // the object has the offsets from Base to Next-1
	Bytes      uint64       // the size of its stored batches
	TotalBytes uint64       // the sum of Bytes over this and all earlier objects, including deleted ones
	LastMs     int64        // the latest append time
	MaxMs      int64        // the largest timestamp since the link before this one
	Table      ObjectRange
}

// TierLinksFields encodes or decodes a list of at most limit links. To save space, a link's cluster ID is stored as
// empty if it equals that of the previous link.
func TierLinksFields(f *codec.Fields, links *[]TierLink, limit int) {
	cluster := ""
	codec.Packed(f, links, limit, func(l *TierLink, f *codec.Fields) {
		codec.Uint(f, &l.Number)
		codec.UintMax(f, &l.Base, math.MaxInt64)
		codec.UintMax(f, &l.Next, math.MaxInt64)
		f.Uints(&l.Bytes, &l.TotalBytes)
		codec.UintMax(f, &l.LastMs, field.TimeMsMax)
		codec.UintMax(f, &l.MaxMs, math.MaxInt64)

		// Work on a copy: encoding must not write to links that views share.
		table := l.Table
		if table.Cluster == cluster {
			table.Cluster = ""
		}
		table.Fields(f)

		if table.Cluster != "" {
			cluster = table.Cluster
		}
		if f.Reading() {
			l.Table = table
			l.Table.Cluster = cluster
		}
	})
}

// Thinned returns the tier with at most limit links. The first link and the newest ones stay. Between them, the gaps
// between links grow with their age.
func (t *Tier) Thinned(limit int) *Tier {
	if len(t.Links) <= limit {
		return t
	}

	links := slices.Clone(t.Links)
	dense := limit - min(limit/2, sparseLinksMax)
	for len(links) > limit {
		i := leastUsefulLink(links, len(links)-dense)
		links[i+1].MaxMs = max(links[i+1].MaxMs, links[i].MaxMs) // The next link now covers this object, too.
		links = slices.Delete(links, i, i+1)
	}

	thinned := *t
	thinned.Links = slices.Clone(links) // This frees the spare capacity.
	return &thinned
}

// leastUsefulLink returns the index, from 1 to end-1, of the link whose removal leaves the smallest gap in relation to
// its age.
func leastUsefulLink(links []TierLink, end int) int {
	newest := links[len(links)-1].Number
	gap := func(i int) uint64 { return uint64(links[i+1].Number - links[i-1].Number) }
	age := func(i int) uint64 { return uint64(newest-links[i+1].Number) + 1 }

	least := 1
	for i := 2; i < end; i++ {
		// This compares gap/age without dividing.
		if gap(i)*age(least) < gap(least)*age(i) {
			least = i
		}
	}

	return least
}
