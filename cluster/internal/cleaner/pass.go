package cleaner

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	readBytes    = 256 << 10
	listBytesMax = plan.RemovalBytesMax / 8 // limit for one list, so that several fit into a command
)

// errNotClean means that a record has come back: a repair can undo a merge whose output no node has any more.
var errNotClean = errors.New("a tombstone below the clean offset has an older record")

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
	latest  map[keyHash]topic.Offset // the latest offset of each key in the window
	aborted bool                     // the window has aborted records
	buf     []byte

	earlier      []*obsolete // lists from earlier passes that this pass has not reached yet
	earlierRuns  batch.RunCursor
	earlierCause cause

	found    []*obsolete
	open     *obsolete // the last of found, while it grows
	offsets  batch.RunBuilder
	adjacent bool // no record was kept since the end of open
}

// run adds to the partition's obsolete records what the window from..end-1 makes obsolete. It returns where the window
// really ended. An error changes nothing.
func (p *pass) run(ctx context.Context, extents []extent, from, end topic.Offset) (topic.Offset, error) {
	end, err := p.readWindow(ctx, from, end)
	if err != nil || len(p.latest) == 0 && !p.aborted {
		return end, err
	}

	from = p.part.Low
	for _, e := range extents { // reading goes on where it ended, so that a missing segment is an error
		from, err = p.read(ctx, from, min(e.Next, max(end, p.part.keysFrom)), func(b *batch.Batch) (bool, error) {
			return true, p.checkBatch(b, e.segment)
		})
		if err != nil {
			return 0, err
		}
		p.closeList()
	}

	p.part.obsolete = p.found
	return end, nil
}

// readWindow notes the latest offset of each key, or of each tombstone.
func (p *pass) readWindow(ctx context.Context, from, end topic.Offset) (topic.Offset, error) {
	records := 0
	return p.read(ctx, from, end, func(b *batch.Batch) (bool, error) {
		if p.view.Aborted(&b.Meta) {
			p.aborted = true
			return true, nil
		}

		err := b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			if r.Key != nil && (!p.cause.tombstones || r.Body == nil && at < end) {
				p.latest[hashOf(r.Key)] = at
				records++
			}
			return true
		})

		// Keys that repeat within the window give Backlog a first estimate, long before the pass has ended.
		if repeated := 1 - float64(len(p.latest)+1)/float64(records+1); repeated > p.part.replaceRatio {
			p.part.replaceRatio = repeated
		}
		return len(p.latest) < p.keysMax && records < windowRecordsMax, err
	})
}

// read visits the batches with the offsets from..end-1 until visit returns false, and returns the offset after them.
func (p *pass) read(ctx context.Context, from, end topic.Offset,
	visit func(*batch.Batch) (bool, error)) (_ topic.Offset, err error) {
	var b batch.Batch
	var rest []byte
	for more := true; more && from < end; from = b.End() {
		if len(rest) == 0 {
			p.yield()
			p.buf, _, _, err = p.log.Read(p.part.ID, from, readBytes, p.buf[:0])
			rest = p.buf
			err = cmp.Or(ctx.Err(), err)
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

// checkBatch adds the obsolete records of a batch to the lists, and estimates how many bytes their removal frees. A
// record is obsolete if it is aborted, replaced by one in the window, or an expired tombstone. The window, p.latest,
// has the newest offset of each key that this pass has collected.
//
// p.cause is what this pass notes for its findings. If p.cause.tombstones is set, the pass removes tombstones, and the
// window has only expired ones.
func (p *pass) checkBatch(b *batch.Batch, segment uint64) (failed error) {
	stored := len(b.Records) // Measure first, because Each unpacks the batch in place.
	aborted := p.view.Aborted(&b.Meta)
	keptBytes := 0
	anyObsolete := false

	err := b.Each(func(at topic.Offset, r *batch.Record, raw []byte) bool {
		// The lists of this pass replace the earlier ones, so they must include what those have found.
		why, isObsolete := p.foundEarlier(at)
		if aborted && !isObsolete && at >= p.part.Low {
			why, isObsolete = p.cause, true
		} else if latest, ok := p.latest[hashOf(r.Key)]; ok && !aborted && r.Key != nil && at >= p.part.Low {
			switch {
			case p.cause.tombstones && at < latest:
				// Removing the tombstone would bring this older value back.
				failed = errNotClean
			case !isObsolete:
				why = p.cause
				isObsolete = at < latest || p.cause.tombstones && at == latest
			case at < latest:
				// The record is listed already, perhaps as an expired tombstone. Until it is removed, this window must not count as
				// clean either.
				why = why.and(p.cause)
			}
		}

		if isObsolete {
			p.add(at, why, segment)
		} else {
			keptBytes += len(raw)
		}

		p.adjacent = isObsolete
		anyObsolete = anyObsolete || isObsolete
		return failed == nil
	})

	if anyObsolete && keptBytes == 0 {
		p.open.bytes += uint64(len(b.Raw))
	} else if anyObsolete {
		p.open.bytes += uint64(max(stored-keptBytes, 0)) // a compressed blob may stay as it is
	}
	return cmp.Or(err, failed)
}

// foundEarlier reports whether an earlier pass has found a record.
func (p *pass) foundEarlier(at topic.Offset) (cause, bool) {
	for ; len(p.earlier) > 0 && p.earlier[0].Base <= at; p.earlier = p.earlier[1:] {
		o := p.earlier[0]
		p.earlierRuns = o.Offsets.From(o.Base)
		p.earlierCause = o.cause
	}
	return p.earlierCause, p.earlierRuns.Has(at)
}

// add adds a record to the open list.
func (p *pass) add(at topic.Offset, why cause, segment uint64) {
	from := at
	if p.open == nil || p.offsets.Size() >= listBytesMax {
		p.closeList()
		p.open = &obsolete{Removal: plan.Removal{Partition: p.part.ID, Base: at}, cause: why, segment: segment}
		p.found = append(p.found, p.open)
		p.offsets = batch.RunBuilder{Base: at}
	} else if p.adjacent {
		from = p.open.End // the offsets in between are removed already, and one run is shorter than two
	}

	p.offsets.Add(from, at+1)
	p.open.End = at + 1
	p.open.cause = p.open.and(why)
}

func (p *pass) closeList() {
	if p.open != nil {
		p.open.Offsets = p.offsets.Runs()
		p.open = nil
	}
}
