package records

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"math/rand/v2"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// initProducerID gives out a random id. Ids belong to an identity, so nothing is stored and no right is needed.
func initProducerID(_ context.Context, _ *api.Request, q *kmsg.InitProducerIDRequest, a *kmsg.InitProducerIDResponse) {
	if isTransactional(q.TransactionalID) {
		a.ErrorCode, a.ProducerEpoch = api.TransactionalIDAuthorizationFailed, -1
		return
	}
	a.ProducerID = rand.Int64()
}

func isTransactional(id *string) bool { return id != nil && *id != "" }

// producerOf returns the stored form of a producer id. It is never zero.
func producerOf(id int64) (producer [16]byte) {
	copy(producer[:], "kafka")
	binary.BigEndian.PutUint64(producer[8:], uint64(id))
	return producer
}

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
func sequenceKey(b *session.ProduceBatch) uint64 {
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
