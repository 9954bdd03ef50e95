package state

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The tiered partitions share a budget of links, within a range for each of them. A link takes about 100 bytes of a
// checkpoint.
const (
	TierLinksMax = 128
	TierLinksMin = 16

	tierLinksBudget = 32 << 10
	sparseLinksMax  = 32 // of a partition's links; at most half of them
)

// TierLink describes one object with records, and vouches for it with the hash of its table.
//
// The state has links to the newest objects of a partition, and to ever fewer of the older ones. The table of an object
// repeats the links that the state had when it was written. So the links form a skip list in which many objects lead to
// each earlier one, and a missing object hides no other (docs/decisions/0850).
type TierLink struct {
	Number     uint32       // counts the objects of the tier
	Base, Next topic.Offset // the object has the offsets from Base to Next-1
	Bytes      uint64       // of its stored batches
	TotalBytes uint64       // of this and all earlier objects, including deleted ones
	LastMs     int64        // the latest append time
	MaxMs      int64        // the largest timestamp since the link before this one
	Table      TierPart
}

// TierLinksFields visits a list of links. It leaves out the cluster of a link if the one before it has the same.
func TierLinksFields(f *codec.Fields, links *[]TierLink, most int) {
	cluster := ""
	codec.Packed(f, links, most, func(l *TierLink, f *codec.Fields) {
		codec.Uint(f, &l.Number)
		codec.UintMax(f, &l.Base, math.MaxInt64)
		codec.UintMax(f, &l.Next, math.MaxInt64)
		f.Uints(&l.Bytes, &l.TotalBytes)
		codec.UintMax(f, &l.LastMs, timeMsMax)
		codec.UintMax(f, &l.MaxMs, math.MaxInt64)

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

// Thinned returns the tier with at most so many links. The first link and the newest ones stay. Between them, the
// distance of the links grows with their age.
func (t *Tier) Thinned(most int) *Tier {
	if len(t.Links) <= most {
		return t
	}

	links := slices.Clone(t.Links)
	dense := most - min(most/2, sparseLinksMax)
	for len(links) > most {
		i := leastUsefulLink(links, len(links)-dense)
		links[i+1].MaxMs = max(links[i+1].MaxMs, links[i].MaxMs)
		links = slices.Delete(links, i, i+1)
	}

	thinned := *t
	thinned.Links = slices.Clone(links) // This frees the spare capacity.
	return &thinned
}

// leastUsefulLink returns the link from 1 to end-1 that leaves the smallest hole, in relation to its age.
func leastUsefulLink(links []TierLink, end int) int {
	newest := links[len(links)-1].Number
	hole := func(i int) uint64 { return uint64(links[i+1].Number - links[i-1].Number) }
	age := func(i int) uint64 { return uint64(newest-links[i+1].Number) + 1 }

	least := 1
	for i := 2; i < end; i++ {
		if hole(i)*age(least) < hole(least)*age(i) {
			least = i
		}
	}

	return least
}

// thinTiers keeps the links of all partitions within the budget.
func (m *Machine) thinTiers() {
	var tiered []*partition
	for _, part := range m.parts {
		if part.tier != nil {
			tiered = append(tiered, part)
		}
	}

	for _, part := range tiered {
		most := min(max(tierLinksBudget/len(tiered), TierLinksMin), TierLinksMax)
		if len(part.tier.Links) > most {
			part.tier = part.tier.Thinned(most)
			m.markDirty(part)
		}
	}
}
