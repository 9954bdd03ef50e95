package storage

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/prefetch"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// values holds the entries that a builder writes to Badger in one step.
type values struct {
	list       []value
	buffer     []byte // the contents of the values that had to be copied, one after the other
	bytes      int    // the size of all values
	contents   Contents
	tableBytes int64 // upper bound of their size in a memtable
}

// value is one entry of Badger: consecutive batches of one partition.
type value struct {
	batches   []Batch
	fullBytes int  // the size of the batches as they were appended
	bytes     int  // their size after they were shortened and encrypted
	copied    bool // If it is false, the value is the memory of its only batch.
}

// firstValue returns the batches that form the next value.
func firstValue(sorted []Batch) (v value) {
	n := 0
	for ; n < len(sorted) && sorted[n].Partition == sorted[0].Partition; n++ {
		if n > 0 && v.fullBytes+len(sorted[n].Raw) > valueBytesMax {
			break
		}
		v.fullBytes += len(sorted[n].Raw)
	}
	v.batches = sorted[:n]
	return v
}

// fill replaces the content of vs by values made from the first batches of sorted. It stops once these have bytesMax,
// or take tableBytesMax in a memtable.
func (vs *values) fill(sorted []Batch, s *batch.Shortener, c *keyring.Cipher, bytesMax uint64, tableBytesMax int64) {
	vs.list = vs.list[:0]
	vs.buffer = vs.buffer[:0]
	vs.bytes = 0
	vs.contents = Contents{}
	vs.tableBytes = 0

	for len(sorted) > 0 && vs.contents.Bytes < bytesMax && vs.tableBytes < tableBytesMax {
		v := firstValue(sorted)
		vs.add(v, s, c)
		sorted = sorted[len(v.batches):]
	}
}

// prefetchBytes is how much of each batch is prefetched. After that, the processor reads ahead by itself.
const prefetchBytes = 1 << 10

// uncopiedBytesMin is the size from which a batch that is alone in its value goes to Badger as it is. A batch of that
// size is never shortened.
const uncopiedBytesMin = 48 << 10

// add appends a value.
func (vs *values) add(v value, s *batch.Shortener, c *keyring.Cipher) {
	v.bytes = v.fullBytes
	v.copied = c != nil || len(v.batches) > 1 || v.fullBytes < uncopiedBytesMin
	if v.copied {
		v.bytes = vs.encode(&v, s, c)
	}

	for i := range v.batches {
		b := &v.batches[i]
		vs.contents.add(b.Raw, b.Count-b.Removed)
	}

	vs.list = append(vs.list, v)
	vs.bytes += v.bytes
	vs.contents.Values++
	vs.tableBytes += tableBytes(v.bytes)
}

// encode shortens and encrypts the batches of a value into the buffer, and returns the size of the result.
func (vs *values) encode(v *value, s *batch.Shortener, c *keyring.Cipher) int {
	// The batches are scattered in memory. Prefetching lets their cache misses overlap.
	for i := range v.batches {
		prefetch.Bytes(v.batches[i].Raw[:min(len(v.batches[i].Raw), prefetchBytes)])
	}

	start := len(vs.buffer)
	vs.buffer = slices.Grow(vs.buffer, v.fullBytes+keyring.Overhead)
	for i := range v.batches {
		vs.buffer = s.Append(vs.buffer, v.batches[i].Raw)
	}

	if c != nil {
		vs.buffer = c.Seal(vs.buffer[:start], vs.buffer[start:], key(v.batches[0].Partition, v.batches[0].Base))
	}

	return len(vs.buffer) - start
}

// writeTo writes the values. Badger copies them.
func (vs *values) writeTo(db *badger.DB, m *metrics) error {
	wb := db.NewWriteBatchAt(timestamp)
	defer wb.Cancel()

	rest := vs.buffer
	for _, v := range vs.list {
		content := v.batches[0].Raw
		if v.copied {
			content = rest[:v.bytes:v.bytes]
			rest = rest[v.bytes:]
		}

		e := badger.NewEntry(key(v.batches[0].Partition, v.batches[0].Base), content)
		e.UserMeta = v.factor()
		if err := wb.SetEntry(e); err != nil {
			return err
		}
		m.written(v.bytes)
	}

	return wb.Flush()
}

// release forgets the batches. If only little was written, it also frees the memory.
func (vs *values) release() {
	clear(vs.list[:cap(vs.list)])
	if vs.bytes < valueBytesMax {
		*vs = values{}
	}
}

// stepsPerDoubling is the scale of Badger's user byte b of a value: before they were shortened, its batches were
// 2^(b/stepsPerDoubling) times as large as the value.
const stepsPerDoubling = 32

// factor returns the user byte. It is rounded at random, so that the errors of many values cancel out.
func (v *value) factor() byte {
	return byte(math.Log2(max(float64(v.fullBytes)/float64(v.bytes), 1))*stepsPerDoubling + rand.Float64())
}

// fullBytes estimates the size of a value's batches in full, without reading the value.
func fullBytes(item *badger.Item) uint64 {
	return uint64(float64(item.ValueSize()) * math.Exp2(float64(item.UserMeta())/stepsPerDoubling))
}
