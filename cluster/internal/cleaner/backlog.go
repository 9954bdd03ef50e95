package cleaner

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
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
	topics map[topic.Name]*topicBacklog
	of     uint64 // the size of all segments when it was estimated
}

type topicBacklog struct {
	*state.Topic
	all    float64
	found  float64                // obsolete, in segments that are worth rewriting
	unread map[*partition]float64 // wait for a pass
	dead   float64                // of found and unread, by the last estimate
}

// Backlog reports whether compaction is behind: more bytes wait for it than it has kept. limits are the bytes per
// second to which the publishers of some topics should be held. Each creator of topics is allowed allowedBytes.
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

	if all != c.backlog.of {
		c.backlog = c.estimate(segments)
		c.backlog.of = all
	}

	var stored, waiting float64
	byCreator := map[string][]*topicBacklog{}
	for _, t := range c.backlog.topics {
		stored += t.all
		waiting += t.found
		t.dead = t.found
		for p, bytes := range t.unread { // the part that replaces others rises while a topic fills; for new keys it is 0
			waiting += bytes
			t.dead += bytes * min(2*p.replacing, 1)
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
		all, dead = all+t.all, dead+t.dead
	}

	excess := dead/max(all-dead, allowed) - 1
	if excess <= 0 {
		return
	}

	slices.SortFunc(topics, func(a, b *topicBacklog) int { return cmp.Compare(a.dead, b.dead) })
	spared := 0.0
	for _, t := range topics {
		spared += t.dead
		if spared > allowed/2 && t.dead > t.all-t.dead {
			limits[t.Name] = uint64(max(limitMax*math.Exp2(-halvingsPerLive*excess), limitMin))
		}
	}
}

// estimate does not count as unread the records that may not replace others yet, nor a partition whose pass fails.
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
