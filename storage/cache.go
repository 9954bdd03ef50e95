package storage

import "slices"

// cache limits the total memory of the newest batches of all partitions (partition.tail). It evicts the oldest chunk
// first, once Badger has it. It is guarded by queue.mu.
type cache struct {
	max   int64
	order []chunkShare // the batches that Badger has, in the order of writing
	bytes int64
}

// wrote notes that Badger has more batches, and evicts batches until the rest is within the limit. Unless cached is
// set, it evicts all that Badger has.
func (c *cache) wrote(shares []chunkShare, cached bool) {
	limit := c.max
	if !cached {
		limit = 0
	}

	c.order = append(c.order, shares...)
	n := 0
	for n < len(c.order) && c.bytes > limit {
		s := &c.order[n]
		freed, all := s.part.evict(s.end, c.bytes-limit)
		if all {
			freed = s.bytes // also if the partition was dropped
			n++
		}
		s.bytes -= freed
		c.bytes -= freed
	}

	c.order = slices.Delete(c.order, 0, n)
}
