package storage

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/topic"
)

// chunk is what the writer takes at a time: either batches in append order, or one rotation.
type chunk struct {
	batches  []Batch
	shareOf  []int32      // for each batch, its index in shares
	shares   []chunkShare // one for each partition
	sorted   []Batch      // memory for byPartition
	bytes    int64
	rotation *queuedRotation
}

// chunkShare describes the batches of one partition in a chunk.
type chunkShare struct {
	part    *part
	id      topic.PartitionID
	end     topic.Offset
	batches int
	bytes   int64
}

// add appends a batch of partition p.
func (c *chunk) add(p *part, b *Batch) {
	if p.share >= len(c.shares) || c.shares[p.share].part != p {
		p.share = len(c.shares)
		c.shares = append(c.shares, chunkShare{part: p, id: p.id})
	}
	s := &c.shares[p.share]
	s.end = b.End()
	s.batches++
	s.bytes += int64(len(b.Raw))
	c.bytes += int64(len(b.Raw))
	if len(c.batches) == cap(c.batches) {
		c.batches = slices.Grow(c.batches, len(c.batches)) // append would copy them five times
	}
	c.batches, c.shareOf = append(c.batches, *b), append(c.shareOf, int32(p.share))
}

// isFull reports whether the chunk takes no more batches. The more partitions it has, the larger it gets, up to most
// bytes.
func (c *chunk) isFull(most int64) bool {
	return c.rotation != nil || c.bytes >= min(max(chunkBytesMin, int64(len(c.shares))*valueBytesWanted), most)
}

// byPartition returns the batches sorted by partition, and keeps the order within each. It sorts only the partitions,
// because comparing tens of thousands of small batches would be more expensive than writing them.
func (c *chunk) byPartition() []Batch {
	if len(c.shares) == 1 {
		return c.batches
	}
	order := make([]int, len(c.shares))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(c.shares[a].id, c.shares[b].id) })
	places, at := make([]int, len(c.shares)), 0 // for the next batch of each share
	for _, i := range order {
		places[i], at = at, at+c.shares[i].batches
	}
	c.sorted = slices.Grow(c.sorted[:0], cap(c.batches))[:len(c.batches)]
	for i, share := range c.shareOf {
		c.sorted[places[share]] = c.batches[i]
		places[share]++
	}
	return c.sorted
}

// emptied returns an empty chunk with the memory of c.
func (c *chunk) emptied() chunk {
	clear(c.batches)
	clear(c.sorted)
	return chunk{batches: c.batches[:0], shareOf: c.shareOf[:0], shares: c.shares[:0], sorted: c.sorted[:0]}
}
