package idempotency

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// isTrace reports whether a header carries W3C trace context, also as an attribute of a CloudEvent.
func isTrace(h batch.Header) bool {
	name := strings.TrimPrefix(strings.ToLower(h.Name), "ce_")
	return name == "traceparent" || name == "tracestate" || name == "baggage"
}

// AppendUntraced appends the encoding of r without its trace headers.
func AppendUntraced(dst []byte, r batch.Record) []byte {
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), isTrace)
	return batch.AppendRecord(dst, &r)
}

// UntracedPublish returns the digest that m would have without trace headers, or zero if only m.Digest counts. The
// records must have passed the broker's checks, and checked is the result for the first batch.
func UntracedPublish(m *protocol.PlainPublish, checked []byte) [16]byte {
	if m.Key == [16]byte{} {
		return [16]byte{}
	}

	first := &m.Batches[0]
	if m.UntracedDigest != [16]byte{} || len(m.Batches) > 1 || first.Count > 1 {
		return m.UntracedDigest
	}

	return untraced(m.Digest, first, checked, func(partition int64, record []byte) [16]byte {
		return PublishDigest(m.Topic, partition, record)
	})
}

// UntracedSchedule is UntracedPublish for a scheduled record.
func UntracedSchedule(m *protocol.Schedule, checked []byte) [16]byte {
	if m.Key == [16]byte{} {
		return [16]byte{}
	}

	sent := &protocol.PlainBatch{Partition: m.Partition, Records: m.Records}
	return untraced(m.Digest, sent, checked, func(partition int64, record []byte) [16]byte {
		return ScheduleDigest(m, partition, record)
	})
}

// untraced applies the formula that gave digest to the record without its trace headers. It returns zero if that is
// the same digest. It also does if the client has a formula of its own, which may cover more than the broker sees.
func untraced(digest [16]byte, sent *protocol.PlainBatch, checked []byte,
	formula func(partition int64, record []byte) [16]byte) (none [16]byte) {
	original, err := batch.Unpack(sent.Records)
	if err != nil {
		return none
	}
	if batch.IsCompressed(checked) {
		checked = original // The checks leave a blob compressed only if they have not changed it.
	}

	var record batch.Record
	records := batch.Records(checked)
	decoded := records.Next(&record)
	if !decoded || !slices.ContainsFunc(record.Headers, isTrace) && slices.Equal(original, checked) {
		return none
	}

	// Only the digest tells whether the caller has named the partition.
	for _, partition := range []int64{AnyPartition, int64(sent.Partition)} {
		if formula(partition, original) == digest {
			return formula(partition, AppendUntraced(nil, record))
		}
	}
	return none
}
