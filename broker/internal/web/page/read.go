package page

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	readBytesMax     = 64 << 20 // the most bytes that are read for one page
	firstCreditBytes = 16 << 10
	creditBytes      = 256 << 10
	creditRecords    = 1 << 40 // only bytes limit a read
	bucketWait       = 3 * time.Second

	// readTimeMax ends a list that a quota slows down, so that it can be continued before the page times out.
	readTimeMax = 10 * time.Second
)

var errReadLimit = errors.New("the page has read as much as it may")

// topicReader reads ranges of a topic, each through a subscription of the caller.
type topicReader struct {
	request *pageRequest
	topic   *protocol.TopicInfo
	began   time.Time
	bytes   int // read so far
	ranges  int // completed so far
}

// recordFunc gets a record that is valid during the call, and returns whether it wants more.
type recordFunc func(offset int64, b *batch.Meta, r *batch.Record) bool

// read passes the records from..end-1 of a partition to f, until f returns false. It returns errReadLimit once the page
// has read readBytesMax, or for readTimeMax. The first range has no such limit, so that each page makes progress.
func (t *topicReader) read(partition uint32, from, end int64, f recordFunc) error {
	req := t.request
	stream := req.Session.NewStream()
	defer stream.Close()

	answer, err := stream.Open(req.ctx, &protocol.Subscribe{Sub: stream.ID, Patterns: []string{t.topic.Name},
		HasPartition: true, OnlyPartition: partition, CreditBytes: firstCreditBytes, CreditRecords: creditRecords,
		After: req.caller.Applied(), // the topic's offsets can show a record before it is readable
		Cursors: []protocol.Cursor{{Topic: t.topic.Name, Partition: partition, Incarnation: t.topic.Incarnation,
			Offset: from}}})

	if s, ok := answer.(*protocol.Subscribed); ok && len(s.Assignments) > 0 {
		end = min(end, s.Assignments[0].End) // do not wait for records behind an open transaction
	}

	// The subscription starts with little credit, since a short range needs no more. If the first message does not
	// complete the range, the credit grows once by creditBytes. After that only used credit is returned.
	r := offsetRange{req.caller, from, end, f}
	for extra := creditBytes; err == nil && r.from < r.end; extra = 0 {
		if t.ranges > 0 && (t.bytes >= readBytesMax || time.Since(t.began) > readTimeMax) {
			return errReadLimit
		}

		var m protocol.Message
		var used int
		m, err = t.next(stream)
		if err == nil {
			used, err = r.take(m)
		}

		t.bytes += max(used, firstCreditBytes) // with a minimum, the limit also bounds the number of reads
		if err == nil && r.from < r.end {
			stream.Credit(used + extra)
		}
	}

	t.ranges++

	return err
}

// next waits for a message. A bucket that is down must not hold up the rest of the page for long.
func (t *topicReader) next(stream *mux.Stream) (protocol.Message, error) {
	if t.topic.TieredBytes == 0 {
		return stream.Next(t.request.ctx)
	}
	ctx, cancel := tick.WithTimeout(t.request.ctx, bucketWait, apierror.ErrPending)
	defer cancel()
	m, err := stream.Next(ctx)
	if err != nil && errors.Is(context.Cause(ctx), apierror.ErrPending) {
		err = apierror.ErrPending
	}
	return m, err
}

// offsetRange holds the offsets that a read still waits for. The read is complete when from reaches end.
type offsetRange struct {
	caller    *session.Access
	from, end int64
	f         recordFunc
}

// take handles one message of the subscription, and returns the credit that it has used.
func (r *offsetRange) take(m protocol.Message) (used int, err error) {
	switch m := m.(type) {
	case *protocol.Event:
		if m.Type != protocol.EventGap {
			return 0, notFound("the topic cannot be read any more: " + m.Text)
		}
		r.from = max(r.from, int64(m.Value))
	case *protocol.Deliver:
		for _, part := range m.Parts {
			if err := r.takeBatches(part.Batches); err != nil {
				return 0, err
			}
			used += len(part.Batches)
			r.from = max(r.from, part.Next)
		}
	}
	return used, nil
}

func (r *offsetRange) takeBatches(batches []byte) (err error) {
	var b batch.Batch
	for len(batches) > 0 && r.from < r.end && err == nil {
		if batches, err = batch.Parse(batches, &b); err != nil {
			return err
		}
		err = b.Each(func(offset topic.Offset, record *batch.Record, _ []byte) bool {
			at := int64(offset)
			inRange := at >= r.from && at < r.end
			more := at < r.end
			if inRange && !r.caller.Expired(&b.Meta, record) {
				more = r.f(at, &b.Meta, record)
			}
			if !more {
				r.from = r.end
			}
			return r.from < r.end
		})
	}

	return err
}

// offsetsAt returns each partition's first offset at or after a time. partitions must be either all partitions of the
// topic, or a single one. The subscription gets no credit, because only its start offsets are needed.
func (t *topicReader) offsetsAt(unixMs int64, partitions []protocol.PartitionInfo) ([]int64, error) {
	stream := t.request.Session.NewStream()
	first := partitions[0].Partition
	defer stream.Close()

	answer, err := stream.Open(t.request.ctx, &protocol.Subscribe{Sub: stream.ID, Patterns: []string{t.topic.Name},
		Start: protocol.StartTime, Value: unixMs, HasPartition: len(partitions) == 1, OnlyPartition: first})
	if err != nil {
		return nil, err
	}

	offsets := make([]int64, len(partitions))
	for _, a := range answer.(*protocol.Subscribed).Assignments {
		if i := int(a.Partition - first); i < len(offsets) {
			offsets[i] = a.Start
		}
	}
	return offsets, nil
}
