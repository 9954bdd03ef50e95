package session

import (
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// RecordBytes is the size of the largest record that may be stored. The node with the least memory decides, because
// every node must hold each record.
func (a *Access) RecordBytes() int { return a.caller.Node.recordBytes() }

func (n *Node) recordBytes() int {
	return min(n.Limits.RecordBytes, batchBytesFor(int(n.Replica.View().LeastMemory())))
}

// batchLimits returns the limits of a blob for a topic, except max_message_bytes.
func (n *Node) batchLimits(t *topicstate.Topic) batch.Limits {
	l := n.Limits.Batch()
	l.RecordBytes = n.recordBytes()
	if t.Spec.MaxEventAhead > 0 && !t.Spec.AppendTime {
		l.EventMs = time.Now().UnixMilli() + t.Spec.MaxEventAhead.Milliseconds()
	}
	return l
}

// checkMessageBytes applies a topic's max_message_bytes to a record, or to the batch of a Kafka producer.
func checkMessageBytes(t *topicstate.Topic, what string, bytes int) *apierror.Error {
	if most := t.Spec.MaxMessageBytes; most > 0 && uint64(bytes) > most {
		return apierror.New(protocol.CodeTooLarge, fmt.Sprintf("the %s has %d bytes, and max_message_bytes "+
			"(max.message.bytes) of topic %s is %d; send less, or raise it", what, bytes, t.Name, most))
	}
	return nil
}

// checkEachRecord applies a topic's max_message_bytes to each of some records, which must be valid otherwise. check
// runs batch.Scan or batch.Check on the records with the given limits. That second pass is made only if the topic's
// limit is below the node's.
func checkEachRecord(t *topicstate.Topic, limits batch.Limits, check func(batch.Limits) error) *apierror.Error {
	most := t.Spec.MaxMessageBytes
	if most == 0 || most >= uint64(limits.RecordBytes) {
		return nil
	}
	limits.RecordBytes = int(most)

	err := check(limits)
	if guard.Panicked(err) {
		return apierror.Invalid("%v", err)
	}
	if e, ok := errors.AsType[*batch.LimitError](err); ok && e.Max == limits.RecordBytes {
		return checkMessageBytes(t, "record", e.Got)
	}
	return nil
}

// checkBlob is checkEachRecord for a blob.
func checkBlob(t *topicstate.Topic, limits *Limits, blob []byte) *apierror.Error {
	return checkEachRecord(t, limits.Batch(), func(l batch.Limits) error {
		_, err := batch.Scan(blob, l)
		return err
	})
}
