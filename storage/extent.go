package storage

import (
	"fmt"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Extent describes the records of one partition in a segment: all records from Base to Next-1.
type Extent struct {
	Partition       topic.PartitionID
	Base, Next      topic.Offset
	FirstEnd        topic.Offset // offset after the first batch
	Bytes           uint64       // size of the stored batches
	FirstMs, LastMs int64        // append times of the first and the last batch, unix ms
	MaxMs           int64        // no record has a larger timestamp (batch.MaxTimestamp); at least 0
	AheadMs         int64        // no timestamp is further ahead of its append time; at least 0
}

// grow adds the next batch.
func (e *Extent) grow(b *Batch) {
	if e.Next == 0 && e.Bytes == 0 {
		e.Partition = b.Partition
		e.Base = b.Base
		e.FirstEnd = b.End()
		e.FirstMs = b.TimeMs
	}

	e.Next = b.End()
	e.LastMs = b.TimeMs
	ms := max(batch.MaxTimestamp(b.Raw), 0)
	e.MaxMs = max(e.MaxMs, ms)
	e.AheadMs = max(e.AheadMs, ms-b.TimeMs)
	e.Bytes += uint64(len(b.Raw))
}

// bytesFrom estimates the size of the batches that have records from low on. It is less than the whole only if a merge
// would drop a batch.
func (e *Extent) bytesFrom(low topic.Offset) uint64 {
	if low < e.FirstEnd {
		return e.Bytes
	}
	return plan.Live(int64(e.Base), int64(e.Next), int64(low), e.Bytes)
}

// Digest is a checksum of a set of batches. It does not depend on their order or on how they are grouped into values,
// so replicas with the same batches have the same digest. The first word is the sum, modulo 2^64, of the XXH64 of each
// batch's canonical form. The second is the sum of the same hashes with their bits mixed. It detects faults, but not
// deliberate changes.
type Digest [2]uint64

func (d *Digest) add(raw []byte) {
	h := xxhash.Sum64(batch.Canonical(raw))
	d[0] += h
	d[1] += bits.RotateLeft64(h*0x9e3779b97f4a7c15, 31) * 0xbf58476d1ce4e5b9
}

// String returns 32 hexadecimal digits.
func (d Digest) String() string { return fmt.Sprintf("%016x%016x", d[0], d[1]) }

// Contents has the totals of a segment.
type Contents struct {
	Values  uint64 // Badger values
	Batches uint64
	Records uint64
	Bytes   uint64 // size of the stored batches
	Digest  Digest

	ExpiresMs int64 // the earliest time at which a record expires; 0 if none has a time to live
}

func (c *Contents) add(raw []byte, records uint32) {
	c.Batches++
	c.Records += uint64(records)
	c.Bytes += uint64(len(raw))
	c.Digest.add(raw)
	c.ExpiresMs = plan.Earliest(c.ExpiresMs, batch.ExpiresMs(raw))
}

func (c *Contents) join(other Contents) {
	c.Values += other.Values
	c.Batches += other.Batches
	c.Records += other.Records
	c.Bytes += other.Bytes
	c.Digest[0] += other.Digest[0]
	c.Digest[1] += other.Digest[1]
	c.ExpiresMs = plan.Earliest(c.ExpiresMs, other.ExpiresMs)
}
