package cleaner

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// extent is the part of a partition in one sealed segment.
type extent struct {
	storage.Extent
	segment uint64
}

// extentsOf returns the readable extents that reach an offset or lie after it, in order. It looks at no older segment.
func extentsOf(p *partition, segments []storage.Sealed, from topic.Offset) (list []extent) {
	for _, segment := range slices.Backward(segments) {
		e, ok := segment.Extents.Find(p.ID)
		if ok && e.Next > p.Low && e.Next >= from {
			list = append(list, extent{e, segment.ID.Last})
		}
		if ok && e.Base < from {
			break
		}
	}
	slices.Reverse(list)
	return list
}

// bytesFrom estimates the size of the sealed records from an offset on.
func bytesFrom(extents []extent, from topic.Offset) (n uint64) {
	for _, e := range extents {
		n += plan.Live(int64(e.Base), int64(e.Next), int64(from), e.Bytes)
	}
	return n
}

// overdueEveryMs limits how often topics with a short CompactWithin end a segment, and have others rewritten.
const overdueEveryMs = 30_000

// findOverdue sets overdueBelow for partitions whose records have waited longer than their topic's CompactWithin. If
// some of these records are in the active segment, it rotates, because only sealed records replace others.
func (c *Cleaner) findOverdue(ctx context.Context, parts []*partition, segments []storage.Sealed) (err error) {
	view := c.View()
	nowMs := c.NowMs()
	mustRotate := false
	if nowMs < c.overdueMs {
		return nil
	}

	c.overdueMs = nowMs + overdueEveryMs
	for _, p := range parts {
		if p.spec.CompactWithin == 0 || p.cleanBelow() >= p.Next {
			continue
		}

		below, failed := c.Log.LowOffsetByAge(p.ID, view.ExpiryMs(nowMs, p.spec.CompactWithin)+1)
		sealed := p.keysFrom
		if extents := extentsOf(p, segments, p.keysFrom); len(extents) > 0 {
			sealed = extents[len(extents)-1].Next
		}

		p.overdueBelow = below
		mustRotate = mustRotate || below > sealed
		err = cmp.Or(err, failed)
	}

	if mustRotate {
		return errors.Join(err, c.Propose(ctx, state.Encode(&state.RotateSegment{Segment: view.Segment()})))
	}
	return err
}

// passIfDue makes at most one pass over a partition: for expired tombstones, or else for replaced records. complete
// says that this node lacks no segment.
func (c *Cleaner) passIfDue(ctx context.Context, p *partition, segments []storage.Sealed, complete bool) error {
	view := c.View()
	nowMs := c.NowMs()

	// A pass collects a limited window of keys, from p.keysFrom on. If the last window was full, keys are left over, and
	// the next pass for them does not wait for the read budget.
	behind := p.windowFull
	p.windowFull = false

	// Tombstones wait while segments are missing, because a repair could bring back older records of their keys.
	tombstones := complete && p.hasTombstonesToFind() && p.CleanMs <= view.ExpiryMs(nowMs, p.spec.TombstoneAge)
	if !tombstones && p.keysFrom == p.Next {
		return nil
	}

	// The state has forgotten aborted transactions whose records this node has not removed yet. A pass would take
	// them for committed records.
	if p.Low < p.ForgottenBelow && !c.Log.HasMerged(p.ForgottenMerges) {
		return nil
	}

	extents := extentsOf(p, segments, p.keysFrom)
	if len(extents) == 0 { // a new leader may still be sealing
		return nil
	}

	all := c.Log.SealedBytes(p.ID)
	if tombstones && (c.Unpaced || c.reads.take(nowMs, all/readBytesPerMs)) {
		return c.findTombstones(ctx, p, extentsOf(p, segments, p.Low))
	}

	// A record may replace others only if it is older than MinAge, sealed, and not behind an open transaction. So the
	// sealed segments alone always have a committed record of each key.
	end, err := c.Log.LowOffsetByAge(p.ID, view.ExpiryMs(nowMs, p.spec.MinAge)+1)
	end = min(end, extents[len(extents)-1].Next, view.Stable(p.ID))
	if err != nil || end <= p.keysFrom {
		return err
	}

	// A pass reads the whole partition. That pays off at once if the new records are as large as the old ones. Other
	// passes, and those that have failed before, wait for the read budget.
	unread := bytesFrom(extents, p.keysFrom)
	doubled := unread-bytesFrom(extents, end) >= all-min(unread, all)
	urgent := doubled || p.keysFrom < p.overdueBelow
	skipsBudget := c.Unpaced || behind || urgent && !p.failed
	if skipsBudget || c.reads.take(nowMs, all/readBytesPerMs) {
		return c.findReplaced(ctx, p, extentsOf(p, segments, p.Low), end)
	}
	return nil
}

// findReplaced finds the records that later ones below end replace.
func (c *Cleaner) findReplaced(ctx context.Context, p *partition, extents []extent, end topic.Offset) error {
	before := p.freed()
	reached, err := c.newPass(p, p.keysFrom, false).run(ctx, extents, p.keysFrom, end)
	p.failed = err != nil
	if !p.failed {
		window := bytesFrom(extents, p.keysFrom) - bytesFrom(extents, reached)
		p.replaceRatio = max(p.freed()-before, 0) / float64(window+1)
		c.backlog = backlog{}
		p.keysFrom = reached
		p.windowFull = reached < end
	}
	return err
}

// findTombstones finds the tombstones below the clean offset. If one of their keys still has an older record, the clean
// offset is reset, and the partition is cleaned again from its start.
func (c *Cleaner) findTombstones(ctx context.Context, p *partition, extents []extent) error {
	reached, err := c.newPass(p, math.MaxInt64, true).run(ctx, extents, p.tombstonesFrom, p.tombstonesEnd())
	if errors.Is(err, errNotClean) {
		delete(c.partitions, p.ID)
		return c.proposeCleanOffsets(ctx, topic.Position{Partition: p.ID})
	}
	if err == nil {
		p.tombstonesFrom = min(reached, p.tombstonesEnd()) // a pass reads whole batches
	}
	return err
}

func (c *Cleaner) newPass(p *partition, window topic.Offset, tombstones bool) *pass {
	c.passes++
	p.lastPass = c.passes
	return &pass{log: c.Log, yield: c.Yield, view: c.View(), part: p, cause: cause{c.passes, window, tombstones},
		keysMax: cmp.Or(c.KeysMax, KeysMaxDefault), latest: map[keyHash]topic.Offset{}, earlier: p.obsolete}
}
