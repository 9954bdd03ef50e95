package kafkasession

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// compressionType returns the compression.type of a topic. The setting kafka_compression has only the codecs.
func compressionType(spec *protocol.TopicSpec) string {
	switch {
	case spec.KafkaCompression != "":
		return spec.KafkaCompression
	case slices.Contains(strings.Fields(spec.KafkaConfigs), "compression.type=uncompressed"):
		return "uncompressed"
	}
	return "producer"
}

// addBatch adds the records of f.batch from p.next on, and reports whether all of them fit. If the client is to get
// every record, it sends the batch as its producer compressed it.
func (f *fetching) addBatch(p *FetchPart, buf *session.ReadBuffer, maxBytes int) (fits bool, _ *apierror.Error) {
	b := &f.batch
	size := f.Encoder.StoredSize(b)
	if size == 0 || b.BaseOffset < p.next || f.finished.Count(topic.OffsetRange{From: b.BaseOffset, End: b.End()}) > 0 {
		return f.encodeBatch(p, buf, maxBytes)
	}

	// Conversion can split a batch that would never fit, so that a low limit does not stall the partition.
	room := f.room()
	if size > p.MaxBytes || f.cost.records == 0 && size > min(maxBytes, room) {
		return f.encodeBatch(p, buf, maxBytes)
	}

	unpacked := batch.UnpackedLen(b.Records)
	f.lastBatchBytes = size
	f.full = f.cost.records > 0 && unpacked > min(room, fetchPlainBytesMax-f.plainBytes)
	if f.full || f.Encoder.Len()+size > maxBytes {
		return false, nil
	}

	f.Encoder.AddStored(b)
	p.next = b.End()
	f.plainBytes += unpacked
	f.cost.records += int(b.Count)
	return true, nil
}
