package batch

import (
	"cmp"
	"sync"
)

// Limits of an UnpackCache. The newest batch stays, whatever its size.
const (
	cacheBytes   = 64 << 20
	cacheBatches = 1024
)

// UnpackCache keeps the batches that were unpacked last. Members of a consumer group often take one batch in many small
// leases. The zero value is ready, and safe for concurrent use.
type UnpackCache struct {
	BytesMax int // unless 0, it lowers the limit of 64 MiB. Set it before the first use.

	mu sync.Mutex
	// Guarded by mu.
	records map[string][]byte // the key is the stored header, which has partition, offset and checksum
	order   []string          // the keys, oldest first
	bytes   int
}

// Unpack is b.Unpack, but the records may be shared, so nobody may write to them.
func (c *UnpackCache) Unpack(b *Batch) error {
	if !IsCompressed(b.Records) {
		return nil
	}

	return c.Convert(b, (*Batch).Unpack)
}

// Convert lets convert replace b.Records, unless the cache has the result for that batch. All calls on one cache must
// pass the same function. The records may be shared, so nobody may write to them.
func (c *UnpackCache) Convert(b *Batch, convert func(*Batch) error) error {
	header := b.Raw[:len(b.Raw)-len(b.Records)]
	c.mu.Lock()
	records, ok := c.records[string(header)]
	c.mu.Unlock()

	if ok {
		b.Records = records
		return nil
	}

	// Convert without the lock. Two readers may then do the same work, and add keeps the first result.
	if err := convert(b); err != nil {
		return err
	}

	c.add(string(header), b.Records)
	return nil
}

// add stores the records of a batch, and evicts the oldest batches beyond the limits.
func (c *UnpackCache) add(header string, records []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if _, ok := c.records[header]; ok {
		return
	}
	if c.records == nil {
		c.records = map[string][]byte{}
	}

	c.records[header] = records
	c.order = append(c.order, header)
	c.bytes += len(header) + cap(records)

	bytesMax := min(cmp.Or(c.BytesMax, cacheBytes), cacheBytes)
	for len(c.order) > cacheBatches || len(c.order) > 1 && c.bytes > bytesMax {
		oldest := c.order[0]
		c.order = c.order[1:]
		c.bytes = c.bytes - len(oldest) - cap(c.records[oldest])
		delete(c.records, oldest)
	}
}
