package storage

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// chunk is the writer's unit of work: either the batches that were appended during some time, or one rotation. The
// batches stay in the tails of their partitions, marked with the chunk's number.
type chunk struct {
	number   uint64
	shares   []chunkShare // one for each partition
	bytes    int64
	rotation *queuedRotation
}

// chunkShare describes the batches of one partition in a chunk. The writer fills in end and bytes.
type chunkShare struct {
	part  *partition
	id    topic.PartitionID
	end   topic.Offset
	bytes int64
}

// add appends a batch to partition p and to the chunk, and returns the waiters to wake.
func (c *chunk) add(p *partition, b *Batch) ([]*Waiter, error) {
	waiters, err := p.append(b, c.number)
	if err != nil {
		return nil, err
	}

	if p.chunk != c.number {
		p.chunk = c.number
		c.shares = append(c.shares, chunkShare{part: p, id: p.id})
	}
	c.bytes += int64(len(b.Raw))
	return waiters, nil
}

// isFull reports whether the chunk takes no more batches. The more partitions it has, the larger it gets, up to
// maxBytes. That way each partition collects enough batches for a large value.
func (c *chunk) isFull(maxBytes int64) bool {
	return c.rotation != nil || c.bytes >= chunkBytesFor(int64(len(c.shares)), maxBytes)
}

// chunkBytesFor returns the size of a full chunk that has a number of partitions.
func chunkBytesFor(partitions, maxBytes int64) int64 {
	// Values of valueBytesSorted save rewriting the segment (Summary.isScattered). That is worth more memory, but only a
	// part of the queue, so that appending can go on while the chunk is written. It should also fit into the tails.
	wanted := partitions * valueBytesSorted
	if wanted > min(maxBytes/sortedChunksMin, TailBytesDefault) {
		wanted = partitions * valueBytesWanted
	}
	return min(max(chunkBytesMin, wanted), maxBytes)
}

// sort puts the partitions into the order of their keys in Badger.
func (c *chunk) sort() {
	slices.SortFunc(c.shares, func(a, b chunkShare) int { return cmp.Compare(a.id, b.id) })
}

// next removes partitions from the front of the chunk until their batches add up to about chunkBytesMin. It appends
// these batches to dst, and also returns the removed shares and their total size.
func (c *chunk) next(dst []Batch) (batches []Batch, shares []chunkShare, bytes int64) {
	n := 0
	for ; n < len(c.shares) && bytes < chunkBytesMin; n++ {
		s, first := &c.shares[n], len(dst)
		dst = s.part.inChunk(c.number, dst)
		for i := first; i < len(dst); i++ {
			s.end = dst[i].End()
			s.bytes += int64(len(dst[i].Raw))
		}
		bytes += s.bytes
	}

	shares, c.shares = c.shares[:n], c.shares[n:]
	return dst, shares, bytes
}
