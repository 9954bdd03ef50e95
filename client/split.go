package client

import (
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// The broker refuses a whole batch if its topic does not accept one of the records. The producer then splits the batch
// into pieces: the records that the broker has named fail, and the others are sent again. That piece takes the batch's
// place in its queue, so the order holds. The futures stay with the original batch, which completes after its last
// piece.
//
// If an earlier attempt of the batch has had no response, it may be in the log, because the topic's limits may have
// changed since. The other records then keep the batch's first sequence, which the broker accepts only if it is unused.

// split has the outcomes of a batch that was split.
type split struct {
	outcomes []recordOutcome // one for each record
	pending  int             // how many of them are not known yet
}

type recordOutcome struct {
	stored protocol.PublishedBatch // with the offset of this record
	err    error
}

// blamesRecord reports whether a refusal is caused by individual records, and names some of the count in the batch.
func blamesRecord(m *protocol.Error, count uint32) bool {
	return (m.Code == protocol.CodeInvalid || m.Code == protocol.CodeTooLarge) && namesAny(m.Refused, count)
}

// namesAny reports whether a refusal names one of the count records of its batch. If not, splitting by it would send
// the same batch again, without a pause.
func namesAny(refused []protocol.RefusedRecords, count uint32) bool {
	for position := range count {
		if slices.ContainsFunc(refused, func(r protocol.RefusedRecords) bool { return r.Has(position) }) {
			return true
		}
	}
	return false
}

// splitLocked replaces a batch that the broker has just refused by pieces. Piece 0 has the records that are sent
// again. Each reason for the refusal has a further piece, which fails.
func (p *producer) splitLocked(b *pubBatch, refused []protocol.RefusedRecords) {
	q, part := b.queue, &b.parts[0]
	whole := b.whole
	if whole == nil {
		whole = b
		b.split = &split{outcomes: make([]recordOutcome, part.Count), pending: int(part.Count)}
		b.lastErr = nil // it does not apply to every record
	}

	pieces := make([]*pubBatch, 1+len(refused))
	for i := range pieces {
		pieces[i] = &pubBatch{producer: p, created: b.created, whole: whole,
			parts: []protocol.PublishBatch{{Topic: part.Topic, Partition: part.Partition, Incarnation: part.Incarnation,
				Epoch: part.Epoch, Sequence: part.Sequence, Acked: part.Acked}}}
	}

	records := batch.Records(part.Records)
	var record batch.Record
	for position := range part.Count {
		rest := records.Rest()
		records.Next(&record)
		encoded := rest[:len(rest)-len(records.Rest())]

		inWhole := position
		if b != whole {
			inWhole = b.positions[position]
		}

		reason := slices.IndexFunc(refused, func(r protocol.RefusedRecords) bool { return r.Has(position) })
		piece := pieces[1+reason]
		piece.positions = append(piece.positions, inWhole)
		piece.parts[0].Records = append(piece.parts[0].Records, encoded...)
		piece.parts[0].Count++
	}
	part.Records = nil

	for i, reason := range refused {
		if piece := pieces[1+i]; len(piece.positions) > 0 {
			var err error = &RejectedError{Op: "publish", Resource: part.Topic, Code: reason.Code, Text: reason.Text}
			if b.unknown {
				err = b.unknownOutcome(err)
			}
			p.finishLocked(piece, err)
		}
	}

	state := lost
	q.renumber = true
	if !b.unknown {
		state = rejected
		q.leaveGap(b)
	}

	var again []*pubBatch
	if others := pieces[0]; len(others.positions) > 0 {
		others.queue = q
		others.unknown = b.unknown
		others.shortened = b.unknown
		q.setState(others, state)
		again = append(again, others)
	}

	at := slices.Index(q.batches, b)
	q.batches = slices.Replace(q.batches, at, at+1, again...)
	q.count(b.state, -1)
	q.numbered += len(again) - 1
}

// finishPiece takes the outcome of one of the batch's pieces.
func (b *pubBatch) finishPiece(piece *pubBatch) {
	for i, position := range piece.positions {
		b.split.outcomes[position] = piece.outcomeOf(0, uint32(i))
	}

	b.split.pending -= len(piece.positions)
	if b.split.pending == 0 {
		b.completeWithMerged()
	}
}

// outcomeOf returns the outcome of a record in a finished batch.
func (b *pubBatch) outcomeOf(part uint16, index uint32) recordOutcome {
	switch {
	case b.split != nil:
		return b.split.outcomes[index]
	case b.err != nil:
		return recordOutcome{err: b.err}
	}

	stored := b.stored[part]
	stored.Offset += int64(index)
	return recordOutcome{stored: stored}
}

// divide cuts ranges wherever the error changes.
func (s *split) divide(ranges []asyncRange) (divided []asyncRange) {
	for _, r := range ranges {
		for i := r.first; i < r.end; i++ {
			if i == r.first || s.outcomes[i].err != s.outcomes[i-1].err {
				divided = append(divided, asyncRange{first: i})
			}
			divided[len(divided)-1].end = i + 1
		}
	}
	return divided
}
