package cleaner

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	readBytes    = 256 << 10
	listBytesMax = plan.RemovalBytesMax / 8 // of one list, so that several fill a command
)

// errNotClean means that a record has come back: a repair can undo a merge whose output no node has any more.
var errNotClean = errors.New("a tombstone below the mark has an older record")

// keyHash stands for a key, which may be as large as a record.
type keyHash [16]byte

func hashOf(key []byte) keyHash {
	sum := sha256.Sum256(key)
	return keyHash(sum[:])
}

// pass reads one partition.
type pass struct {
	log     Log
	yield   func()
	view    *state.View
	part    *partition
	cause   cause
	keysMax int
	latest  map[keyHash]topic.Offset // of the window
	aborted bool                     // the window has aborted records
	buf     []byte

	earlier      []*obsolete // of earlier passes, not reached yet
	earlierRuns  batch.RunCursor
	earlierCause cause

	found    []*obsolete
	open     *obsolete // the last of found, while it grows
	offsets  batch.RunBuilder
	adjacent bool // no record was kept since the end of open
}

// run adds to the partition's obsolete records what the window from..end-1 makes obsolete. It returns where the window
// really ended. An error changes nothing.
func (s *pass) run(ctx context.Context, extents []extent, from, end topic.Offset) (topic.Offset, error) {
	end, err := s.readWindow(ctx, from, end)
	if err != nil || len(s.latest) == 0 && !s.aborted {
		return end, err
	}
	from = s.part.Low
	for _, e := range extents { // reading goes on where it ended, so that a missing segment is an error
		from, err = s.read(ctx, from, min(e.Next, max(end, s.part.keysFrom)), func(b *batch.Batch) (bool, error) {
			return true, s.checkBatch(b, e.segment)
		})
		if err != nil {
			return 0, err
		}
		s.closeList()
	}
	s.part.obsolete = s.found
	return end, nil
}

// readWindow notes the latest offset of each key, or of each tombstone.
func (s *pass) readWindow(ctx context.Context, from, end topic.Offset) (topic.Offset, error) {
	records := 0
	return s.read(ctx, from, end, func(b *batch.Batch) (bool, error) {
		if s.view.Aborted(&b.Meta) {
			s.aborted = true
			return true, nil
		}
		err := b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			if r.Key != nil && (!s.cause.tombstones || r.Body == nil && at < end) {
				s.latest[hashOf(r.Key)] = at
				records++
			}
			return true
		})
		if repeated := 1 - float64(len(s.latest)+1)/float64(records+1); repeated > s.part.replacing {
			s.part.replacing = repeated // long before the pass has ended
		}
		return len(s.latest) < s.keysMax && records < windowRecordsMax, err
	})
}

// read visits the batches with the offsets from..end-1 until visit returns false, and returns the offset after them.
func (s *pass) read(ctx context.Context, from, end topic.Offset,
	visit func(*batch.Batch) (bool, error)) (_ topic.Offset, err error) {
	var b batch.Batch
	var rest []byte
	for more := true; more && from < end; from = b.End() {
		if len(rest) == 0 {
			s.yield()
			s.buf, _, _, err = s.log.Read(s.part.ID, from, readBytes, s.buf[:0])
			rest, err = s.buf, cmp.Or(ctx.Err(), err)
			if err != nil {
				return 0, err
			}
		}
		if rest, err = batch.Parse(rest, &b); err != nil {
			return 0, fmt.Errorf("offset %d: %w: %w", from, storage.ErrCorrupt, err)
		}
		if more, err = visit(&b); err != nil {
			return 0, err
		}
	}
	return from, nil
}

// checkBatch notes the obsolete records of a batch.
func (s *pass) checkBatch(b *batch.Batch, segment uint64) (failed error) {
	stored, kept, some, aborted := len(b.Records), 0, false, s.view.Aborted(&b.Meta)
	err := b.Each(func(at topic.Offset, r *batch.Record, raw []byte) bool {
		why, gone := s.foundEarlier(at)
		if aborted && !gone && at >= s.part.Low {
			why, gone = s.cause, true
		} else if latest, ok := s.latest[hashOf(r.Key)]; ok && !aborted && r.Key != nil && at >= s.part.Low {
			switch {
			case s.cause.tombstones && at < latest:
				failed = errNotClean
			case !gone:
				why = s.cause
				gone = at < latest || s.cause.tombstones && at == latest
			case at < latest: // an expired tombstone that waits for its merge keeps this window from being clean
				why = why.and(s.cause)
			}
		}
		if gone {
			s.add(at, why, segment)
		} else {
			kept += len(raw)
		}
		s.adjacent = gone
		some = some || gone
		return failed == nil
	})
	if some && kept == 0 {
		s.open.bytes += uint64(len(b.Raw))
	} else if some {
		s.open.bytes += uint64(max(stored-kept, 0)) // a compressed blob may stay as it is
	}
	return cmp.Or(err, failed)
}

// foundEarlier reports whether an earlier pass has found a record.
func (s *pass) foundEarlier(at topic.Offset) (cause, bool) {
	for ; len(s.earlier) > 0 && s.earlier[0].Base <= at; s.earlier = s.earlier[1:] {
		o := s.earlier[0]
		s.earlierRuns = o.Offsets.From(o.Base)
		s.earlierCause = o.cause
	}
	return s.earlierCause, s.earlierRuns.Has(at)
}

// add adds a record to the open list.
func (s *pass) add(at topic.Offset, why cause, segment uint64) {
	from := at
	if s.open == nil || s.offsets.Size() >= listBytesMax {
		s.closeList()
		s.open = &obsolete{Removal: plan.Removal{Partition: s.part.ID, Base: at}, cause: why, segment: segment}
		s.found = append(s.found, s.open)
		s.offsets = batch.RunBuilder{Base: at}
	} else if s.adjacent {
		from = s.open.End // the offsets in between are removed already, and one run is shorter than two
	}
	s.offsets.Add(from, at+1)
	s.open.End, s.open.cause = at+1, s.open.and(why)
}

func (s *pass) closeList() {
	if s.open != nil {
		s.open.Offsets = s.offsets.Runs()
		s.open = nil
	}
}
