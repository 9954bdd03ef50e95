package kafkasession

import (
	"hash/maphash"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const (
	// overtakingTime is how long after a refusal the batches may still arrive that the client had sent behind the refused
	// one. It is short, because a client may never retry.
	overtakingTime = 500 * time.Millisecond

	refusedBatchesMax = 4096
)

// RetryOrder keeps the batches of a producer without idempotence in order while a queue is full. Such a producer has no
// sequence numbers, and librdkafka's default is one. A later batch would take the room that workers have just made, so
// the batches behind a refused one are refused until the client has sent that one again.
//
// Each connection has its own. The zero value is ready. Owned by the goroutine that reads requests.
type RetryOrder struct {
	refused map[producedPartition]refusedBatch
}

type producedPartition struct {
	topic     string
	partition uint32
}

type refusedBatch struct {
	firstRecord uint64 // a hash; clients may put more records into the batch before they retry
	at          time.Time
}

var (
	recordSeed = maphash.MakeSeed()

	errBehindRefused = apierror.Rejected(protocol.CodeOverloaded,
		"the queue was full for an earlier batch of this partition; send the batches again in their order")
)

// admit calls check unless the batch would overtake a refused one, and notes whether check refuses it for now.
func (o *RetryOrder) admit(b *ProduceBatch, blobs []protocol.PlainBatch, check func() *apierror.Error) *apierror.Error {
	if b.Producer != [16]byte{} || len(blobs) == 0 {
		return check()
	}

	key := producedPartition{b.Topic, b.Partition}
	earlier, waits := o.refused[key]
	if waits && time.Since(earlier.at) < overtakingTime && earlier.firstRecord != hashFirstRecord(blobs) {
		return errBehindRefused
	}
	delete(o.refused, key)

	fail := check()
	if fail != nil && fail.Code() == protocol.CodeOverloaded {
		if o.refused == nil || len(o.refused) >= refusedBatchesMax {
			o.refused = map[producedPartition]refusedBatch{}
		}
		o.refused[key] = refusedBatch{hashFirstRecord(blobs), time.Now()}
	}
	return fail
}

func hashFirstRecord(blobs []protocol.PlainBatch) uint64 {
	var first batch.Record
	records := batch.Records(blobs[0].Records)
	records.Next(&first)
	return maphash.Bytes(recordSeed, batch.AppendRecord(nil, &first))
}
