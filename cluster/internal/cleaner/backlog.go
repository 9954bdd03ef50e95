package cleaner

import (
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Publishers are limited once the backlog is larger than the live records. The limit halves with each further fifth
// of their size, so it settles at the rate that the cleaner can handle.
const (
	limitMax, limitMin = 256 << 20, 256 << 10 // bytes per second
	halvingsPerLive    = 5
)

// backlog estimates the sealed bytes of compacted topics.
type backlog struct {
	all    float64
	found  float64                // obsolete, in segments that are worth rewriting
	unread map[*partition]float64 // wait for a pass
	of     uint64                 // the size of all segments when it was estimated
}

// Backlog reports whether compaction is behind: more bytes wait for it than it has kept. limit is the bytes per second
// to which publishers of compacted topics should be held; 0 = none. A backlog of allowedBytes is always allowed.
func (c *Cleaner) Backlog(allowedBytes int64) (behind bool, limit uint64) {
	if len(c.partitions) == 0 {
		return false, 0
	}
	segments, complete := c.Log.Sealed()
	if !complete {
		return false, 0
	}
	all := uint64(0)
	for _, s := range segments {
		all += s.Bytes
	}
	if all != c.backlog.of {
		c.backlog = c.estimate(segments)
		c.backlog.of = all
	}
	b, allowed := &c.backlog, float64(allowedBytes)
	waiting, dead := b.found, b.found
	for p, bytes := range b.unread { // the part that replaces others rises while a topic fills; for new keys it is 0
		waiting, dead = waiting+bytes, dead+bytes*min(2*p.replacing, 1)
	}
	if excess := dead/max(b.all-dead, allowed) - 1; excess > 0 {
		limit = uint64(max(limitMax*math.Exp2(-halvingsPerLive*excess), limitMin))
	}
	return waiting > max(b.all-waiting, allowed), limit
}

// estimate does not count as unread the records that may not replace others yet, nor a partition whose pass fails.
func (c *Cleaner) estimate(segments []storage.Sealed) (b backlog) {
	view, nowMs := c.View(), c.NowMs()
	b.unread = map[*partition]float64{}
	for _, s := range segments {
		for _, e := range s.Extents {
			p := c.partitions[e.Partition]
			if p == nil {
				continue
			}
			now, ok := view.Partition(p.ID)
			if !ok {
				continue
			}
			b.all += float64(plan.Live(int64(e.Base), int64(e.Next), int64(now.Low), e.Bytes))
			if !p.failed && e.LastMs <= view.ExpiryMs(nowMs, p.spec.MinAge) && e.Next <= view.Stable(p.ID) {
				b.unread[p] += float64(plan.Live(int64(e.Base), int64(e.Next), int64(max(p.keysFrom, now.Low)), e.Bytes))
			}
		}
	}
	for _, s := range c.candidates(slices.Collect(maps.Values(c.partitions))) {
		if s.isWorthIt() {
			b.found += float64(s.freed)
		}
	}
	return b
}

// Overdue reports whether records wait for their removal beyond the CompactWithin of their topic.
func (c *Cleaner) Overdue() bool {
	for _, p := range c.partitions {
		if p.cleanBelow() < p.overdueBelow {
			return true
		}
	}
	return false
}
