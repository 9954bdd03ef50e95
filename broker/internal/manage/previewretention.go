package manage

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// previewAhead is how far a preview of max_age looks ahead, because records age while a person decides.
	previewAhead = time.Minute

	// sizeSlackBytes is about how much more than max_bytes a node may keep. The leader may keep less than this node.
	sizeSlackBytes = 256 << 10
)

// checkConfirmedRetention fails if new settings would delete more at once than their preview said.
func checkConfirmedRetention(c *session.Caller, m *protocol.TopicAlter) *apierror.Error {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	t, ok := view.Topic(topic.Name(m.Name))
	if !ok {
		return topicNotFound(topic.Name(m.Name))
	}
	next, err := setting.Topic.Alter(&t.Spec, &m.Spec, m.Reset, format.Latest)
	if err != nil {
		return apierror.Invalid("%v", err)
	}

	if err := c.Account.Matching.Acquire(c.Context(), 1); err != nil {
		return apierror.ErrShutdown.WithOutcome(protocol.OutcomeRejected)
	}
	defer c.Account.Matching.Release(1)

	confirmed, fail := parseExtent(m.Confirm, alterAction, 2)
	if fail != nil {
		return fail
	}

	// Counting up to the preview's time keeps records that have only grown older from causing a conflict.
	untilMs := max(int64(confirmed.counts[1]), c.Node.Replica.LogTimeMs())
	p := preview{caller: c, view: view, topic: t}
	_, deleted := p.retention(&next, untilMs)
	return alterExtent(t, deleted, 0).checkWithin(m.Confirm, "topic "+m.Name)
}

// retention says what the topic would delete with other settings, and returns the most records that go at once. That
// includes those that reach max_age before the log time untilMs.
func (p *preview) retention(next *protocol.TopicSpec, untilMs int64) (lines []string, atOnce uint64) {
	old := &p.topic.Spec
	lowersAge := setting.IsTighter(next.MaxAge, old.MaxAge)

	if next.Queue && p.view.Has(feature.RefusingQueues) && !p.hasOnlooker() {
		withoutLimits := *next // They delete nothing.
		withoutLimits.MaxBytes = 0
		withoutLimits.MaxRecords = 0
		next = &withoutLimits
	}

	var all, deleted topic.Offset
	for _, id := range p.topic.Partitions {
		part, _ := p.view.Partition(id)
		all += part.Next - part.Low

		low := max(part.Low, p.lowByAge(&part, next.MaxAge, untilMs), p.lowBySize(&part, next.MaxBytes))
		if next.MaxRecords > 0 && uint64(part.Next) > next.MaxRecords {
			low = max(low, part.Next-topic.Offset(next.MaxRecords))
		}
		deleted += min(low, part.Next) - part.Low
	}

	endsQueue := setting.EndsLimitedQueue(old, next)
	if endsQueue {
		lines = append(lines, "In a plain topic, finished records also count for max_records and max_bytes. These limits "+
			"then delete the oldest records, even dead or unfinished records.")
	}

	lowersSize := setting.IsTighter(next.MaxBytes, old.MaxBytes) || setting.IsTighter(next.MaxRecords, old.MaxRecords)
	if lowersAge || lowersSize || endsQueue {
		atOnce = uint64(deleted)
		lines = append(lines, fmt.Sprintf("Records to delete at once: up to %d of %d.", deleted, all))
	}
	if lowersAge {
		lines = append(lines, fmt.Sprintf("All %d are gone after %s, even if no group has handled them.", all,
			spellAge(next.MaxAge)))
	}

	if next.Queue && !old.Queue {
		consumed := p.consumed()
		atOnce += consumed
		lines = append(lines, fmt.Sprintf("A queue deletes what its groups have acknowledged or committed, also in the "+
			"past: up to %d records. Subscriptions hold nothing back.", consumed))
	}
	if next.Compact && (!old.Compact || next.MinAge < old.MinAge || next.TombstoneAge < old.TombstoneAge) {
		atOnce = uint64(all)
		lines = append(lines, fmt.Sprintf("Compaction deletes all but the latest record of each key, and old "+
			"tombstones, even if no group has handled them: up to %d records.", all))
	}

	return lines, min(atOnce, uint64(all))
}

// consumed returns the most records that the topic would delete as a queue.
func (p *preview) consumed() uint64 {
	groups := session.MatchingGroups(p.caller.Node.Authority.Policy(), p.view, p.topic.Name)

	// The count must not show what the filters of a group have matched.
	for _, name := range groups {
		if g, isNative := p.view.Group(name); isNative && !seesWork(p.caller.Subject(), g, p.topic.Name) {
			return storedOffsets(p.view, p.topic)
		}
	}

	return p.view.ConsumedAtMost(p.topic, groups)
}

// hasOnlooker reports whether the topic keeps records for a Kafka group that cannot empty it. The limits of a queue
// delete those.
func (p *preview) hasOnlooker() bool {
	return slices.ContainsFunc(p.view.Queue(p.topic).Groups(), func(g protocol.AttachedGroup) bool {
		return g.Kind == protocol.GroupKafka && !g.Empties
	})
}

// spellAge writes out minutes, because people take "6m" for months.
func spellAge(age time.Duration) string {
	if age > time.Minute && age < time.Hour && age%time.Minute == 0 {
		return fmt.Sprintf("%d minutes", age/time.Minute)
	}

	return fmt.Sprint(units.Duration(age))
}

// lowByAge returns an offset from which a limit on the age keeps all records. It does not read the bucket.
func (p *preview) lowByAge(part *topicstate.Partition, limit time.Duration, untilMs int64) topic.Offset {
	if limit == 0 {
		return 0
	}

	beforeMs := p.view.ExpiryMs(untilMs, limit)
	low, err := p.caller.Node.Store.Local.LowOffsetByAge(part.ID, beforeMs)
	if err != nil {
		return part.Next
	}

	if part.Tier != nil && part.Tier.FirstMs < beforeMs {
		low = max(low, part.Local())
	}
	return low
}

// lowBySize is lowByAge for a limit on the bytes.
func (p *preview) lowBySize(part *topicstate.Partition, limit uint64) topic.Offset {
	store := p.caller.Node.Store
	local, tiered := store.PartitionBytes(part.ID)
	if limit == 0 || local+tiered <= limit {
		return 0
	}
	if limit <= sizeSlackBytes {
		return part.Next
	}

	low, err := store.Local.LowOffsetBySize(part.ID, limit-sizeSlackBytes)
	if err != nil {
		return part.Next
	}

	return max(low, part.Local())
}
