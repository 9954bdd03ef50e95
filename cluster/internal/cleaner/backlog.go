package cleaner

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Publishers are limited once the backlog is larger than the live records. The limit halves with each further third
// of their size, so it settles at the rate that the cleaner can handle.
const (
	limitMax, limitMin = 256 << 20, 256 << 10 // bytes per second
	halvingsPerLive    = 3
)

// backlog estimates the sealed bytes of compacted topics.
type backlog struct {
	topics     map[topic.Name]*topicBacklog
	totalBytes uint64 // the size of all segments when it was estimated
}

type topicBacklog struct {
	*topicstate.Topic
	all    float64                // bytes in sealed segments
	found  float64                // obsolete bytes in segments that are worth rewriting
	unread map[*partition]float64 // bytes that no pass has read yet
	dead   float64                // found, plus the bytes that unread is expected to make obsolete
}

// Backlog reports whether compaction is behind: a topic needs throttling, or the bytes that wait for compaction exceed
// both the rest and allowedBytes. While segments are missing, it reports no backlog. limits are the rates, in bytes per
// second, to which the publishers of some topics should be throttled. Each creator of topics may have a backlog of
// allowedBytes without being throttled, so one tenant's backlog does not slow the others.
func (c *Cleaner) Backlog(allowedBytes int64) (behind bool, limits map[topic.Name]uint64) {
	if len(c.partitions) == 0 {
		return false, nil
	}

	segments, complete := c.Log.Sealed()
	if !complete {
		return false, nil
	}

	all := uint64(0)
	for _, s := range segments {
		all += s.Bytes
	}

	// Backlog is called often, so the estimate is reused until the segments change.
	if all != c.backlog.totalBytes {
		c.backlog = c.estimate(segments)
		c.backlog.totalBytes = all
	}

	var stored, waiting float64
	byCreator := map[string][]*topicBacklog{}
	for _, t := range c.backlog.topics {
		stored += t.all
		waiting += t.found
		t.dead = t.found

		// Unread records count as far as they are likely to replace others; new keys replace nothing. The measured ratio is
		// doubled, because it rises while a topic fills.
		for p, bytes := range t.unread {
			waiting += bytes
			t.dead += bytes * min(2*p.replaceRatio, 1)
		}
		byCreator[t.CreatedBy] = append(byCreator[t.CreatedBy], t)
	}

	limits = map[topic.Name]uint64{}
	for _, topics := range byCreator {
		addLimits(limits, topics, float64(allowedBytes))
	}
	return len(limits) > 0 || waiting > max(stored-waiting, float64(allowedBytes)), limits
}

// addLimits limits the topics of one creator, if they have too many obsolete records together. It leaves out those that
// add little, because an admin creates the topics of many tenants.
func addLimits(limits map[topic.Name]uint64, topics []*topicBacklog, allowed float64) {
	var all, dead float64
	for _, t := range topics {
		all += t.all
		dead += t.dead
	}

	excess := dead/max(all-dead, allowed) - 1
	if excess <= 0 {
		return
	}

	// Spare the topics with the least obsolete data, up to half of the allowance, and those that are mostly live.
	slices.SortFunc(topics, func(a, b *topicBacklog) int { return cmp.Compare(a.dead, b.dead) })
	spared := 0.0
	for _, t := range topics {
		spared += t.dead
		if spared > allowed/2 && t.dead > t.all-t.dead {
			limits[t.Name] = uint64(max(limitMax*math.Exp2(-halvingsPerLive*excess), limitMin))
		}
	}
}

// estimate sums the sealed, unread and obsolete bytes of each compacted topic. It counts only work that the cleaner can
// do now, because throttling publishers would not help with the rest. Unread records are those from keysFrom on, whose
// keys no pass has collected yet.
func (c *Cleaner) estimate(segments []storage.Sealed) (b backlog) {
	view, nowMs := c.View(), c.NowMs()
	b.topics = map[topic.Name]*topicBacklog{}
	for _, p := range c.partitions {
		now, ok := view.Partition(p.ID)
		if !ok {
			continue
		}

		t := b.topics[p.Topic]
		if t == nil {
			t = &topicBacklog{Topic: view.TopicByIncarnation(now.Incarnation), unread: map[*partition]float64{}}
			b.topics[p.Topic] = t
		}

		t.all += float64(c.Log.SealedBytes(p.ID))
		from := max(p.keysFrom, now.Low)
		if p.failed || from >= now.Next {
			continue
		}

		for _, e := range extentsOf(p, segments, from) {
			// Records that are too young, or behind an open transaction, may not replace others yet.
			if e.LastMs <= view.ExpiryMs(nowMs, p.spec.MinAge) && e.Next <= view.Stable(p.ID) {
				t.unread[p] += float64(plan.Live(int64(e.Base), int64(e.Next), int64(from), e.Bytes))
			}
		}
	}

	for _, s := range c.candidates(slices.Collect(maps.Values(c.partitions))) {
		for _, o := range s.lists {
			if p := c.partitions[o.Partition]; p != nil && b.topics[p.Topic] != nil && s.isWorthIt() {
				b.topics[p.Topic].found += float64(o.bytes)
			}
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
