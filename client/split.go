package client

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// The broker refuses a whole batch for one record that its topic does not take. The producer then splits the batch into
// pieces: the records that the broker has named fail, and the others are sent again. If the broker names none, as up to
// 0.2.0, the pieces are halves. They take the batch's place in its queue, so the order holds. The futures stay with the
// original batch, which completes after its last piece.

// split has the outcomes of a batch that was split.
type split struct {
	outcomes []recordOutcome // one for each record
	pending  int             // how many of them are not known yet
}

type recordOutcome struct {
	stored protocol.PublishedBatch // with the offset of this record
	err    error
}

// blamesRecord reports whether a single record may be the cause of a refusal.
func blamesRecord(m *protocol.Error) bool {
	return m != &errClonedProducer && (m.Code == protocol.CodeInvalid || m.Code == protocol.CodeTooLarge)
}

// The limits of halving. The broker slows down a connection with many failures, also for its other topics.
const (
	halvingsMax       = 100              // how often a topic's batches are halved while none of its records is stored
	recordsPerHalving = 16               // this many stored records allow one more halving
	halvingsKeptFor   = 10 * time.Second // after this time without a halving, the count starts again
)

// unnamedText is added to the error of a batch that may not be halved any more.
const unnamedText = "; the cause may be another record of the same batch: upgrade the brokers, so that they name it"

// halvingBudget limits the halving in one topic. The zero value is a full budget.
type halvingBudget struct {
	debt   int // in records
	usedAt time.Time
}

// take reports whether one more batch may be halved, and counts that.
func (h *halvingBudget) take() bool {
	if time.Since(h.usedAt) > halvingsKeptFor {
		h.debt = 0
	}
	if h.debt >= halvingsMax*recordsPerHalving {
		return false
	}

	h.debt += recordsPerHalving
	h.usedAt = time.Now()
	return true
}

func (h *halvingBudget) onStored(records uint32) { h.debt = max(0, h.debt-int(records)) }

// isolateLocked handles a batch that may have been refused for only some of its records.
func (p *producer) isolateLocked(b *pubBatch, m *protocol.Error) {
	name, count := b.parts[0].Topic, b.parts[0].Count

	switch {
	case namesAny(m.Refused, count):
		// Piece 0 has the records that are sent again, and each reason has a further piece.
		errs := []error{nil}
		for _, reason := range m.Refused {
			errs = append(errs, &RejectedError{Op: "publish", Resource: name, Code: reason.Code, Text: reason.Text})
		}
		p.splitLocked(b, errs, func(position uint32) int {
			return 1 + slices.IndexFunc(m.Refused, func(r protocol.RefusedRecords) bool { return r.Has(position) })
		})

	case b.queue.topic.halving.take():
		p.splitLocked(b, []error{nil, nil}, func(position uint32) int { return int(2 * position / count) })

	default:
		p.finishLocked(b, &RejectedError{Op: "publish", Resource: name, Code: m.Code, Text: m.Text + unnamedText})
	}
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

// splitLocked replaces a batch that the broker has just refused by one piece for each entry of errs. pieceOf assigns
// the records. A piece with an error fails, and the others wait for new sequences.
func (p *producer) splitLocked(b *pubBatch, errs []error, pieceOf func(position uint32) int) {
	q, part := b.queue, &b.parts[0]
	whole := b.whole
	if whole == nil {
		whole = b
		b.split = &split{outcomes: make([]recordOutcome, part.Count), pending: int(part.Count)}
		b.lastErr = nil // it does not apply to every record
	}

	pieces := make([]*pubBatch, len(errs))
	for i := range pieces {
		pieces[i] = &pubBatch{producer: p, created: b.created, whole: whole,
			parts: []protocol.PublishBatch{{Topic: part.Topic, Partition: part.Partition, Sequence: part.Sequence}}}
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

		piece := pieces[pieceOf(position)]
		piece.positions = append(piece.positions, inWhole)
		piece.parts[0].Records = append(piece.parts[0].Records, encoded...)
		piece.parts[0].Count++
	}
	part.Records = nil

	var again []*pubBatch
	for i, piece := range pieces {
		switch {
		case len(piece.positions) == 0:
		case errs[i] != nil:
			p.finishLocked(piece, errs[i])
		default:
			piece.queue = q
			q.setState(piece, rejected)
			again = append(again, piece)
		}
	}

	// Only halving leaves two pieces. If the broker has named the bad records, the one piece is free of them.
	for _, piece := range again {
		piece.isSuspect = len(again) > 1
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
