package records

import (
	"hash/maphash"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
)

// oldestBatchesMax limits oldestBatches.
const oldestBatchesMax = 4096

// oldestBatches has the sequence of a connection's oldest batch that is not stored yet, for each producer, epoch and
// partition. Without it, the second batch of a new producer could be stored after the first one was rejected.
type oldestBatches struct {
	mu        sync.Mutex
	sequences map[uint64]uint64 // Guarded by mu. By sequenceKey.

	// Guarded by mu. The batches that were not noted and are not stored. While there is one, any batch may be its
	// successor, so no further key is noted.
	unnoted int
}

var seed = maphash.MakeSeed()

// sequenceKey is a hash, so that long names take no memory.
func sequenceKey(b *kafkasession.ProduceBatch) uint64 {
	return maphash.Comparable(seed, struct {
		topic     string
		partition uint32
		producer  [16]byte
		epoch     uint64
	}{b.Topic, b.Partition, b.Producer, b.Epoch})
}

// add notes a batch if it can, and reports whether it is known to be the oldest one.
func (o *oldestBatches) add(key, sequence uint64) (oldest, noted bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if first, ok := o.sequences[key]; ok {
		return first == sequence, true
	}
	if o.unnoted > 0 || len(o.sequences) >= oldestBatchesMax {
		o.unnoted++
		return false, false
	}

	if o.sequences == nil {
		o.sequences = map[uint64]uint64{}
	}
	o.sequences[key] = sequence
	return true, true
}

// stored notes that a batch is stored. From now on the cluster knows which sequence is next.
func (o *oldestBatches) stored(at batchPosition) {
	o.mu.Lock()
	defer o.mu.Unlock()

	delete(o.sequences, at.key)
	if at.unnoted {
		o.unnoted--
	}
}

// isFull reports whether a new connection could note no more batches than this one.
func (o *oldestBatches) isFull() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.sequences) >= oldestBatchesMax
}
