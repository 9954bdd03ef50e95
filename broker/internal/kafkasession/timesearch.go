package kafkasession

import (
	"context"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// searchBytesMax limits what one search reads and unpacks. It needs one segment at most, unless the records that match
// have expired, were aborted or are hidden.
const searchBytesMax = 1 << 30

// searchBytesFree is what a search may read before it counts against the read quota. Most searches need less.
const searchBytesFree = 2 * session.ReadBytes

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
// least ms; see batch.Meta.Timestamp. Both are -1 if there is none. uncommitted is as in a Fetch. It waits for
// the bucket until ctx ends.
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
	defer func() { t.caller.ChargeRead(int64(max(s.scanned-searchBytesFree, 0))) }()

	spans := t.caller.Node.Store.TimeSpans(p.ID)
	bounds := []int64{max(ms, 0)}
	if !s.first { // it tries high bounds first, because they spare it most segments and batches
		for _, span := range spans {
			bounds = append(bounds, span.MaxMs)
		}
		slices.Sort(bounds)
	}

	for _, least := range slices.Backward(slices.Compact(bounds)) {
		s.least = least
		for i := 0; i < len(spans) && fail == nil && !s.done(); i++ {
			fail = s.searchSpan(ctx, spans[i])
		}

		if fail == session.ErrTrimmed { // just now; the client must ask again
			return -1, -1, session.ErrBehind
		} else if fail != nil {
			return -1, -1, fail
		} else if s.at >= 0 {
			break
		}
	}

	return int64(s.at), s.ms, nil
}

// timeSearch looks for records whose timestamp is at least least. Each match raises that bound.
type timeSearch struct {
	caller *session.Caller
	reader session.Reader
	id     topic.PartitionID
	first  bool // the first match ends it
	least  int64

	at topic.Offset // of the last match; -1 = none
	ms int64

	scanned int
}

func (s *timeSearch) done() bool { return s.at >= 0 && (s.first || s.least < 0) } // the bound can overflow

func (s *timeSearch) searchSpan(ctx context.Context, span storage.TimeSpan) *apierror.Error {
	n := s.caller.Node
	memory := s.caller.ReadReservation(session.ReadBytes)
	defer memory.Release()

	for from := span.Base; from < span.Next && span.MaxMs >= s.least && !s.done(); {
		// Other readers get their turn between two steps. In the bucket, SearchFrom reads no records, but may wait long.
		memory.Release()
		p, _ := n.Replica.View().Partition(s.id)
		if from >= p.Local() && !memory.Acquire(s.caller.Context()) {
			return apierror.ErrShutdown
		}

		var b batch.Batch
		var err error
		if from, err = n.Store.SearchFrom(ctx, s.id, span, from, s.least); err != nil {
			return n.ReadError(s.id, span.Base, err)
		} else if from >= span.Next {
			break
		} else if s.caller.Context().Err() != nil {
			return apierror.ErrShutdown
		} else if s.scanned > searchBytesMax {
			return errSearchTooLong
		}
		stored, next, fail := s.reader.ReadWaiting(ctx, s.id, from, session.ReadBytes, memory)
		if next <= from {
			return fail
		}
		s.scanned += s.reader.Scanned()
		stored, _, fail = s.reader.Deliverable(stored)
		for len(stored) > 0 && fail == nil && !s.done() {
			if stored, fail = s.reader.Parse(stored, &b); fail == nil && b.MaxTimestamp() >= s.least {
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
		if ms, _ := b.Timestamp(r); at >= from && ms >= s.least && !s.reader.Expired(b, r) {
			s.at, s.ms, s.least = at, ms, ms+1
		}
		return !s.done()
	}))
}
