package records

import "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"

// place is where a batch stands among those of its producer, epoch and partition.
type place struct {
	key            uint64 // from sequenceKey; 0 = the batch has no producer
	sequence, next int32
}

// gaps keeps a connection from answering "out of order" to the batches that follow one that the producer will repeat.
// librdkafka 2.0 takes that for a fatal error. Only the goroutine that writes the answers uses it.
type gaps struct {
	next map[uint64]int32 // by key: the sequence after the last batch, if that may be repeated
}

var errAfterGap = api.Errorf(api.NotEnoughReplicas,
	"an earlier batch for this partition has failed; send them again in their order")

// answer notes the outcome of a batch, and returns the one to report. A batch that comes again without the earlier one
// is out of order, so a producer that has given that one up learns that it needs a new epoch.
func (g *gaps) answer(at place, err error) error {
	next, open := g.next[at.key]
	delete(g.next, at.key)
	if open && next == at.sequence && api.Code(err) == api.OutOfOrderSequenceNumber {
		err = errAfterGap
	}

	if at.key != 0 && (api.Temporary(err) || api.Code(err) == api.KafkaStorageError) {
		if g.next == nil || len(g.next) >= oldestBatchesMax {
			g.next = map[uint64]int32{}
		}
		g.next[at.key] = at.next
	}
	return err
}
