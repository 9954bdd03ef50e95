package records

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// onDeliver writes the records of a delivery. The subscription reads the next one meanwhile.
func (r *reader) onDeliver(m *protocol.Deliver) (err error) {
	size, before := 0, r.sent
	for i := range m.Parts {
		size += len(m.Parts[i].Batches)
	}

	r.stream.Credit(size)
	for i := 0; i < len(m.Parts) && err == nil; i++ {
		err = r.writePart(&m.Parts[i])
	}

	if r.sent > before {
		r.idleSince = time.Now()
	}
	return err
}

func (r *reader) writePart(part *protocol.DeliverPart) (err error) {
	p := r.cursor.byKey[partitionKey{part.Incarnation, part.Partition}]
	if p == nil {
		return fmt.Errorf("a delivery for partition %d of %s, which is not assigned", part.Partition, part.Topic)
	}

	var b batch.Batch
	for rest := part.Batches; len(rest) > 0 && r.sent < r.limit; {
		if rest, err = batch.Parse(rest, &b); err != nil {
			return err
		}
		r.out.encoder.Begin(part.Topic, part.Partition, &b.Meta)
		if err := r.writeBatch(topic.Name(part.Topic), p, &b); err != nil {
			return err
		}
	}

	if r.sent < r.limit {
		r.cursor.advance(p, part.Next) // past removed and expired records
	}
	return nil
}

func (r *reader) writeBatch(name topic.Name, p *progress, b *batch.Batch) error {
	var record batch.Record
	records := batch.Records(b.Records)
	offsets := b.Offsets()
	for checkedAt := -1; r.sent < r.limit && records.Next(&record); {
		offset := int64(offsets.Next())
		if offset < p.next || !r.wanted(b, &record) {
			continue
		}

		if checkedAt != r.out.writes {
			if hidden, err := r.recheck(name, b); hidden || err != nil {
				return err
			}
			checkedAt = r.out.writes
		}

		r.cursor.advance(p, offset+1)
		r.out.writeRecord(offset, &record)
		r.sent++
	}

	if records.Err() != nil {
		return apierror.Corrupt(name)
	}
	return nil
}

func (r *reader) wanted(b *batch.Batch, record *batch.Record) bool {
	if r.key != nil && (record.Key == nil || !bytes.Equal(record.Key, r.key)) {
		return false
	}
	return !r.Session.Caller().Expired(&b.Meta, record)
}

// recheck is asked after each write. The subscription has checked the rights, but a slow client can make a delivery
// wait long after that.
func (r *reader) recheck(name topic.Name, b *batch.Batch) (hidden bool, err error) {
	if err := cmp.Or(context.Cause(r.Session.Context()), r.out.err); err != nil {
		return false, err
	}
	hidden, fail := r.Caller.Recheck(name, &b.Meta)
	if fail != nil {
		return false, fail
	}
	return hidden, nil
}
