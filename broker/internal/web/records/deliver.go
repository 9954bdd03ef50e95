package records

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// onDeliver writes the records of a delivery. It returns the credit first, so that the subscription can read the next
// delivery meanwhile.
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

// writePart writes the delivered batches of one partition, up to the limit of the read.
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
		if r.filter.IsPast(b.TimeMs) {
			r.cursor.finish(p)
			return nil
		}

		r.out.encoder.Begin(part.Topic, part.Partition, &b.Meta)
		if err := r.writeBatch(topic.Name(part.Topic), p, &b); err != nil {
			return err
		}
	}

	// Move past removed, expired and unwanted records. At the limit, the cursor must stay right after the last record that
	// was sent.
	if r.sent < r.limit && !p.isFinished {
		r.cursor.advance(p, part.Next)
	}
	return nil
}

// writeBatch writes the records of a batch that the query asks for, from the reader's position on.
func (r *reader) writeBatch(name topic.Name, p *progress, b *batch.Batch) error {
	var record batch.Record
	records := batch.Records(b.Records)
	offsets := b.Offsets()
	for checkedAt := -1; r.sent < r.limit && records.Next(&record); {
		offset := int64(offsets.Next())
		if offset < p.next || !r.wanted(b, &record) {
			continue
		}

		// Check the rights before the first record, and again after each write to the client, which may have blocked.
		if checkedAt != r.out.writes {
			if hidden, err := r.recheck(name, b); hidden || err != nil {
				return err
			}
			checkedAt = r.out.writes
		}

		r.cursor.advance(p, offset+1) // first, because the record's event id must point past it
		r.out.writeRecord(offset, &record)
		r.sent++
	}

	if records.Err() != nil {
		return apierror.Corrupt(name)
	}
	return nil
}

func (r *reader) wanted(b *batch.Batch, record *batch.Record) bool {
	return r.filter.Match(record) && !r.Session.Caller().Expired(&b.Meta, record)
}

// recheck checks the session and the rights again. The subscription has checked them, but a slow client can make a
// delivery wait long after that. hidden says that the batch must now be left out.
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
