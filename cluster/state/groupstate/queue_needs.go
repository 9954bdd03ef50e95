package groupstate

import (
	"iter"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Needs is what a queue needs in one partition. It never changes. For its methods, nil means that all is needed.
type Needs struct {
	Ranges []topic.OffsetRange // as Queue.Needed returns them

	// Certain leaves out the records that may be nobody's job; see certainGroups. It is nil if no group of the queue can
	// need such records.
	Certain *Needs

	before []topic.Offset // for each range, the number of offsets in the earlier ones

	// The ranges stay right while these and the groups of the queue stay the same.
	stable   topic.Offset
	finished *partitionJobs
	cursors  map[cursorKey]cursorVersion
}

// Count returns how many offsets of [from, end) are needed. It does not visit the ranges.
func (n *Needs) Count(from, end topic.Offset) topic.Offset {
	if n == nil {
		return max(end-from, 0)
	}
	return max(n.countBelow(end)-n.countBelow(from), 0)
}

// First returns the first needed offset from the given one on. The needs must not be nil.
func (n *Needs) First(from topic.Offset) topic.Offset {
	i := sort.Search(len(n.Ranges), func(i int) bool { return n.Ranges[i].End > from })
	return max(from, n.Ranges[i].From)
}

// Within yields the needed parts of a range, in order.
func (n *Needs) Within(bounds topic.OffsetRange) iter.Seq[topic.OffsetRange] {
	ranges := []topic.OffsetRange{bounds}
	if n != nil {
		ranges = n.Ranges
	}

	return func(yield func(topic.OffsetRange) bool) {
		for _, r := range ranges {
			if r = r.Overlap(bounds); !r.IsEmpty() && !yield(r) {
				return
			}
		}
	}
}

func (n *Needs) countBelow(end topic.Offset) topic.Offset {
	i := sort.Search(len(n.Ranges), func(i int) bool { return n.Ranges[i].End >= end })
	return n.before[i] + max(end-n.Ranges[i].From, 0)
}

func newNeeds(q *Queue, certain *certainGroups, id topic.PartitionID) *Needs {
	cursors := cursorReader{view: q.view}
	n := needsOf(q.needed(id, &cursors))
	if certain != nil {
		n.Certain = needsOf(certain.needed(id, &cursors))
	}

	n.stable = q.view.Stable(id)
	n.finished = q.view.storedJobs(id)
	n.cursors = cursors.versions
	return n
}

func needsOf(ranges []topic.OffsetRange) *Needs {
	n := &Needs{Ranges: ranges, before: make([]topic.Offset, len(ranges))}
	for i, r := range ranges[:len(ranges)-1] {
		n.before[i+1] = n.before[i] + r.End - r.From
	}
	return n
}

// certainGroups finds the records of a queue that are surely jobs. Two kinds of groups also hold back others: a Kafka
// group that only looks at the queue, and a group with filters, for the records that it has not checked yet.
type certainGroups struct {
	others   Queue                    // without the groups of these two kinds
	filtered map[topic.GroupID]*Group // the groups with filters
}

// newCertainGroups returns nil if a queue has no group of the two kinds.
func newCertainGroups(q *Queue) *certainGroups {
	c := &certainGroups{others: Queue{Topic: q.Topic, view: q.view}, filtered: map[topic.GroupID]*Group{}}
	for _, g := range q.kafka {
		if q.emptiedByKafka(g) {
			c.others.kafka = append(c.others.kafka, g)
		}
	}
	for _, g := range q.groups {
		// A queue that refuses publishes keeps all that a group with filters has not checked.
		if len(g.Spec.Filters) > 0 && g.Spec.Matches(q.Name) && !q.view.Has(feature.RefusingQueues) {
			c.filtered[g.ID] = g
		} else {
			c.others.groups = append(c.others.groups, g)
		}
	}

	if len(c.filtered) == 0 && len(c.others.kafka) == len(q.kafka) {
		return nil
	}
	return c
}

// needed is like Queue.Needed. It visits only stored cursors, so its work does not grow with groups times partitions.
func (c *certainGroups) needed(id topic.PartitionID, cursors *cursorReader) []topic.OffsetRange {
	list := c.others.needed(id, cursors)

	for treeKey := range btree.Entries(&c.others.view.cursors, cursorKey{partition: id}.treeKey()) {
		key := readCursorKey(treeKey)
		if key.partition != id {
			break
		}

		if g := c.filtered[key.group]; g != nil {
			list = cursors.appendChecked(list, g, id)
		}
	}

	return merged(list)
}

// appendChecked is like appendNeeded, but leaves out the records that a group with filters may not have checked yet.
func (r *cursorReader) appendChecked(list []topic.OffsetRange, g *Group, id topic.PartitionID) []topic.OffsetRange {
	list = r.appendNeeded(list, g, id)
	last := len(list) - 1
	afterSettled := list[last].From
	list = list[:last]

	// Of the records after the last settled one, the state knows as jobs only those that started or have a holder.
	c := r.cursor(g, id)
	for at := range sparseFrom(c.attempts, afterSettled) {
		list = append(list, topic.OffsetRange{From: at, End: at + 1})
	}
	for at := range sparseFrom(c.interrupted, afterSettled) {
		list = append(list, topic.OffsetRange{From: at, End: at + 1})
	}
	for at := range sparseFrom(c.holders, afterSettled) {
		list = append(list, topic.OffsetRange{From: at, End: at + 1})
	}

	return list
}

// isCurrent reports whether the partition and the cursors are still as they were.
func (n *Needs) isCurrent(v *GroupView, id topic.PartitionID) bool {
	for key, version := range n.cursors {
		if v.cursorVersion(key) != version {
			return false
		}
	}
	return n.stable == v.Stable(id) && n.finished == v.storedJobs(id)
}

// cursorVersion is all that a cursor is made from. A stored cursor never changes, so its address stands for it.
type cursorVersion struct {
	stored *Cursor
	topic  topic.Name // empty if the partition does not exist
	low    topic.Offset
}

func (v *GroupView) cursorVersion(key cursorKey) cursorVersion {
	p, _ := v.Partition(key.partition)
	stored, _ := btree.Get(&v.cursors, key.treeKey())
	return cursorVersion{stored, p.Topic, p.Low}
}

// cursorReader looks each cursor of a view up only once, and notes which ones it has read.
type cursorReader struct {
	view     *GroupView
	cursors  map[cursorKey]*Cursor
	versions map[cursorKey]cursorVersion
}

// cursor is like View.Cursor. It returns nil if the partition does not exist.
func (r *cursorReader) cursor(g *Group, id topic.PartitionID) *Cursor {
	key := cursorKey{id, g.ID}
	if c, ok := r.cursors[key]; ok {
		return c
	}

	if r.cursors == nil {
		r.cursors = map[cursorKey]*Cursor{}
		r.versions = map[cursorKey]cursorVersion{}
	}
	r.cursors[key], _ = r.view.Cursor(g.ID, id)
	r.versions[key] = r.view.cursorVersion(key)
	return r.cursors[key]
}

// NeedsCache keeps the needs of all queues, because finding them takes time for each dead or failed job. The zero value
// is ready, and many goroutines may use it.
type NeedsCache struct {
	last atomic.Pointer[cachedNeeds]
}

type cachedNeeds struct {
	version format.ClusterVersion
	groups  map[topic.Incarnation]queueGroups
	needs   map[topic.PartitionID]*Needs
}

type queueGroups struct {
	native []*Group
	kafka  []*KafkaGroup
}

// Get returns the needs in each partition of View.Queues. Those that cannot have changed since the last call have the
// same address as then. The caller must not change the map.
func (c *NeedsCache) Get(v *GroupView) map[topic.PartitionID]*Needs {
	now := &cachedNeeds{version: v.ClusterVersion(), groups: map[topic.Incarnation]queueGroups{},
		needs: map[topic.PartitionID]*Needs{}}

	last := c.last.Load()
	if last == nil || last.version != now.version {
		last = &cachedNeeds{}
	}

	for _, q := range v.Queues() {
		before := last.groups[q.Incarnation]
		hasSameGroups := slices.Equal(before.native, q.groups) && slices.Equal(before.kafka, q.kafka)
		now.groups[q.Incarnation] = queueGroups{q.groups, q.kafka}
		certain := newCertainGroups(q)

		for _, id := range q.Partitions {
			needs := last.needs[id]
			if needs == nil || !hasSameGroups || !needs.isCurrent(v, id) {
				needs = newNeeds(q, certain, id)
			}
			now.needs[id] = needs
		}
	}

	c.last.Store(now)
	return now.needs
}
