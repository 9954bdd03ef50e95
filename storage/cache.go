package storage

import (
	"slices"
	"sync"
)

// cache limits the total memory of the newest batches of all partitions (part.tail). It evicts the oldest chunk first,
// once Badger has it.
type cache struct {
	max int64

	mu    sync.Mutex
	order []chunkShare // Guarded by mu. The batches that Badger has, in the order of writing.
	bytes int64        // Guarded by mu.
}

func (c *cache) added(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += bytes
}

// wrote notes that Badger has more batches, and evicts batches until the rest is within the limit.
func (c *cache) wrote(shares []chunkShare) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order = append(c.order, shares...)
	n := 0
	for n < len(c.order) && c.bytes > c.max {
		s := &c.order[n]
		freed, all := s.part.evict(s.end, c.bytes-c.max)
		if all {
			freed = s.bytes // also if the partition was dropped
			n++
		}
		s.bytes -= freed
		c.bytes -= freed
	}
	c.order = slices.Delete(c.order, 0, n)
}

// empty removes all entries. The caller also empties the tails.
func (c *cache) empty() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.order, c.bytes = nil, 0
}

// size returns the total size of all tails.
func (c *cache) size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}
