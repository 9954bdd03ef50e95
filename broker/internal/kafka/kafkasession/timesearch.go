package kafkasession

import (
	"context"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// searchBytesMax limits what one search reads and unpacks. It needs one segment at most, unless the records that match
// have expired, were aborted or are hidden.
const searchBytesMax = 1 << 30

// searchBytesFree is what a search may read before it counts against the read quota. Most searches need less.
const searchBytesFree = 2 * session.DeliverBytes

var errSearchTooLong = apierror.New(protocol.CodeLimit, "the search by time has passed 1 GiB of records that have "+
	"expired, were aborted or are hidden; search for a later time, or run: waxwing storage erase")

// LargestTimestamp makes ReadableTopic.Search look for the first record with the largest timestamp.
const LargestTimestamp = -1

// AwaitSearch waits for the read quota. A request calls it only before its first Search, so that it ends in time.
func (t ReadableTopic) AwaitSearch() *apierror.Error {
	_, fail := t.caller.AwaitRead(0)
	return fail
}

// Search returns the offset and the timestamp of the first record that the caller can read and whose timestamp is at
// least ms; see batch.Meta.Timestamp. Both are -1 if there is none. uncommitted is as in a Fetch. It waits for the
// bucket until ctx ends. If ms is LargestTimestamp, it finds the record with the largest timestamp instead.
func (t ReadableTopic) Search(ctx context.Context, index uint32, ms int64, uncommitted bool) (offset, timeMs int64,
	_ *apierror.Error) {
	p, fail := t.Partition(index)
	if fail != nil {
		return -1, -1, fail
	}

	s := timeSearch{caller: t.caller, reader: t.caller.NewReader(policy.Subscribe), id: p.ID,
		first: ms != LargestTimestamp, at: -1, ms: -1}
	s.reader.OffsetsOnly = true
	s.reader.Uncommitted = uncommitted
	defer func() { s.reader.ChargeQuota(int64(max(s.scanned-searchBytesFree, 0))) }()

	// A search for a time has one lower bound. A search for the largest timestamp tries the maximum of each span as its
	// bound, the highest first, because a high bound skips most segments and batches. It needs a lower bound only if the
	// records above have expired, were aborted, or are dead letters from a topic that the caller may not read.
	spans := t.caller.Node.Store.TimeSpans(p.ID)
	bounds := []int64{max(ms, 0)}
	if !s.first {
		for _, span := range spans {
			bounds = append(bounds, span.MaxMs)
		}
		slices.Sort(bounds)
	}

	for _, minMs := range slices.Backward(slices.Compact(bounds)) {
		s.minMs = minMs
		for i := 0; i < len(spans) && fail == nil && !s.done(); i++ {
			fail = s.searchSpan(ctx, spans[i])
		}

		if fail == session.ErrTrimmed { // Retention has deleted the span just now, so the client must ask again.
			return -1, -1, session.ErrBehind
		}
		if fail != nil {
			return -1, -1, fail
		}
		if s.at >= 0 {
			break
		}
	}

	return int64(s.at), s.ms, nil
}

// timeSearch looks for records whose timestamp is at least minMs. Each match raises that bound, so the last match has
// the largest timestamp.
type timeSearch struct {
	caller *session.Caller
	reader session.Reader
	id     topic.PartitionID
	first  bool // The first match ends the search.
	minMs  int64

	at topic.Offset // the offset of the last match, or -1
	ms int64        // the timestamp of the last match, or -1

	scanned int
}

// done reports whether the search can stop. A negative bound has overflowed, so the match has the largest possible
// timestamp.
func (s *timeSearch) done() bool { return s.at >= 0 && (s.first || s.minMs < 0) }

// searchSpan searches one span of the partition. In each step the store skips to the next batch that may match, and the
// records from there on are read and compared.
func (s *timeSearch) searchSpan(ctx context.Context, span storage.TimeSpan) *apierror.Error {
	n := s.caller.Node
	memory := s.caller.ReadReservation(session.DeliverBytes)
	defer memory.Release()

	for from := span.Base; from < span.Next && span.MaxMs >= s.minMs && !s.done(); {
		// Release the memory between two steps, so that other readers get their turn. SearchFrom needs it only on disk. In
		// the bucket it reads no records, but may wait for long.
		memory.Release()
		p, _ := n.Replica.View().Partition(s.id)
		if from >= p.Local() && !memory.Acquire(s.caller.Context()) {
			return apierror.ErrShutdown
		}

		var err error
		from, err = n.Store.SearchFrom(ctx, s.id, span, from, s.minMs)
		switch {
		case err != nil:
			return n.ReadError(s.id, span.Base, err)
		case from >= span.Next:
			return nil
		case s.caller.Context().Err() != nil:
			return apierror.ErrShutdown
		case s.scanned > searchBytesMax:
			return errSearchTooLong
		}

		stored, next, fail := s.reader.ReadWaiting(ctx, s.id, from, session.DeliverBytes, memory)
		if next <= from { // The read has failed, or has reached an open transaction.
			return fail
		}
		s.scanned += s.reader.Scanned()

		var b batch.Batch
		stored, _, fail = s.reader.Deliverable(stored)
		for len(stored) > 0 && fail == nil && !s.done() {
			stored, fail = s.reader.Parse(stored, &b)
			if fail == nil && b.MaxTimestamp() >= s.minMs {
				fail = s.searchBatch(&b, from)
			}
		}
		from = next
		if fail != nil {
			return fail
		}
	}
	return nil
}

func (s *timeSearch) searchBatch(b *batch.Batch, from topic.Offset) *apierror.Error {
	s.scanned += batch.UnpackedLen(b.Records) - len(b.Records)
	return s.reader.Corrupt(b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
		if ms, _ := b.Timestamp(r); at >= from && ms >= s.minMs && !s.reader.Expired(b, r) {
			s.at, s.ms = at, ms
			s.minMs = ms + 1
		}
		return !s.done()
	}))
}
