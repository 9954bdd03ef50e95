package records

import (
	"hash/maphash"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/kafkasession"
)

// oldestBatchesMax limits oldestBatches. Beyond it, a producer that the cluster has forgotten must start at 0.
const oldestBatchesMax = 4096

// oldestBatches has the sequence of a connection's oldest batch that is not stored yet, for each producer, epoch and
// partition. Without it, the second batch of a new producer could be stored after the first one was rejected.
type oldestBatches struct {
	mu        sync.Mutex
	sequences map[uint64]uint64 // Guarded by mu. By sequenceKey.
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

// add notes a batch, and reports whether it is the oldest one.
func (o *oldestBatches) add(key, sequence uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if oldest, ok := o.sequences[key]; ok || len(o.sequences) >= oldestBatchesMax {
		return ok && oldest == sequence
	}
	if o.sequences == nil {
		o.sequences = map[uint64]uint64{}
	}
	o.sequences[key] = sequence
	return true
}

// stored notes that a batch is stored. From now on the cluster knows which sequence is next.
func (o *oldestBatches) stored(key uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.sequences, key)
}
