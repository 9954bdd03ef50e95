package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ReplayItem names a dead record that the group will get again, and its dead letter, which the replay settles.
type ReplayItem struct {
	Record     Position
	DeadLetter Position // zero for a parked record, which has no dead letter
}

func (r *ReplayItem) fields(f *codec.Fields) {
	r.Record.fields(f)
	r.DeadLetter.fields(f)
}

// ReplayDead delivers dead records again, to this group only. It skips records that were replayed before or that are
// deleted; Result.Count counts the others.
type ReplayDead struct {
	Group topic.Name
	ID    GroupID
	Items []ReplayItem
	By    string
}

func (c *ReplayDead) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Packed(f, &c.Items, PositionsMax, (*ReplayItem).fields)
	codec.Str(f, &c.By, principalBytesMax)
}

// Span is a range of records in a partition.
type Span struct {
	Position
	Count uint64
}

func (s *Span) fields(f *codec.Fields) {
	s.Position.fields(f)
	codec.UintMax(f, &s.Count, settledAheadMax)
}

// PurgeDead forgets dead records for good: parked records, and dead letters of the group. Dead letters that no group
// needs any more are deleted from the front of their topic. Result.Count counts the records.
type PurgeDead struct {
	Group      topic.Name
	ID         GroupID
	Items      []Span
	DeadLetter topic.Name // the dead-letter topic, if By may delete from it; otherwise empty
	By         string
}

func (c *PurgeDead) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Packed(f, &c.Items, PositionsMax, (*Span).fields)
	codec.Str(f, &c.DeadLetter, topic.MaxBytes)
	codec.Str(f, &c.By, principalBytesMax)
}

// groupByID finds the group with this name and id. It refuses a group that was deleted and created again.
func (gm *groupMachine) groupByID(name topic.Name, id GroupID) (*Group, Result, bool) {
	g, r, ok := gm.findGroup(name)
	if ok && g.ID != id {
		return nil, Result{Status: StatusConflict,
			Text: fmt.Sprintf("group %s was deleted and created again; look at it again", name)}, false
	}
	return g, r, ok
}

// onReplayDead makes a group deliver dead records again, or none if that would exceed a limit. It leaves out
// records that the group can no longer read. The result counts the replayed ones.
func (gm *groupMachine) onReplayDead(c *ReplayDead, e *Effects) Result {
	g, r, ok := gm.groupByID(c.Group, c.ID)
	if !ok {
		return r
	}

	// Check both limits before the first record is replayed. Pending replays have the same limit per partition as parked
	// records.
	consumes := matcherOf(&g.Spec)
	added := map[*Cursor]int{}
	for i := range c.Items {
		part := gm.readable(consumes, c.Items[i].Record)
		if part == nil {
			continue
		}

		cur := gm.editCursor(g, part)
		added[cur]++
		if cur.PendingReplayCount()+added[cur] > gm.m.limits.GroupParked {
			return limitReached(LimitParked,
				"at most %d dead records of a partition can be delivered again at once; let the group settle some first",
				gm.m.limits.GroupParked)
		}
	}

	// At worst, each item adds a pending replay, and a settled range in the dead-letter topic.
	growth := groupGrowth{recordBytes: len(c.Items) * (pendingReplay{}.size() + rangeBytes), finishes: true}
	if r, ok := gm.reserveGroupBytes(g, growth); !ok || gm.m.dryRun {
		return r
	}

	for i := range c.Items {
		part := gm.readable(consumes, c.Items[i].Record)
		if part != nil && gm.replay(g, part, &c.Items[i]) {
			r.Count++
		}
	}

	if r.Count > 0 {
		gm.setGroup(new(*g), e) // The copy wakes the members that wait for records; see View.HasSameGroup.
	}
	return r
}

// readable returns the partition of a record that a group can read, or nil.
func (gm *groupMachine) readable(consumes func(topic.Name) bool, p Position) *partition {
	part := gm.m.parts[p.Partition]
	if part == nil || !consumes(part.name) || p.Offset < part.low || p.Offset >= part.next {
		return nil
	}
	return part
}

// replay schedules a readable record for delivery. It returns false if that was done before or is not possible.
func (gm *groupMachine) replay(g *Group, part *partition, item *ReplayItem) bool {
	cur := gm.editCursor(g, part)
	at := item.Record.Offset
	if item.DeadLetter.Partition == 0 {
		return cur.replayParked(at)
	}

	// Settling the dead letter makes the replay idempotent: a repeated command finds it settled.
	deadLetters := gm.m.parts[item.DeadLetter.Partition]
	if deadLetters == nil || deadLetters.name != g.Spec.DeadLetterTopic() ||
		settleDeadLetters(gm.editCursor(g, deadLetters), deadLetters, item.DeadLetter.Offset, 1) == 0 {
		return false
	}

	cur.replaySettled(at)
	return true
}

// settleDeadLetters settles dead letters and returns how many were not settled before.
func settleDeadLetters(cur *Cursor, deadLetters *partition, from topic.Offset, count uint64) uint64 {
	end := min(from+topic.Offset(count), deadLetters.next)
	if from >= end || end-cur.AckFloor > settledAheadMax {
		return 0
	}

	before := uint64(cur.AckFloor) + cur.SettledCount()
	cur.settle(from, end)
	return uint64(cur.AckFloor) + cur.SettledCount() - before
}

// onPurgeDead settles dead letters and forgets parked records. The partition of each item says which of the two it is.
func (gm *groupMachine) onPurgeDead(c *PurgeDead, e *Effects) Result {
	m := gm.m
	g, r, ok := gm.groupByID(c.Group, c.ID)
	if !ok {
		return r
	}

	// The caller's right to delete was checked for the topic that the command names, and for no other.
	if c.DeadLetter != "" && c.DeadLetter != g.Spec.DeadLetterTopic() {
		return Result{Status: StatusConflict,
			Text: fmt.Sprintf("group %s has another dead-letter topic by now; look at its dead records again", c.Group)}
	}
	if err := (protector{m}).checkPurgeDead(g, c); err != nil {
		return protectionRefusal(err)
	}
	if m.dryRun {
		return r
	}

	for _, s := range c.Items {
		part := m.parts[s.Partition]
		switch {
		case part == nil: // The topic was deleted meanwhile.
		case part.name == c.DeadLetter:
			r.Count += settleDeadLetters(gm.editCursor(g, part), part, s.Offset, s.Count)
			if !m.next.Has(feature.KeptLetters) {
				m.topics.trim(part, gm.editCursor(g, part).AckFloor, e)
			}
		default:
			// This also works in a topic that the group has left. Peeking first avoids creating a cursor.
			if cur, _ := gm.peekCursor(g, part); cur.ParkedCount() > 0 {
				r.Count += gm.editCursor(g, part).dropParked(s.Offset, s.Offset+topic.Offset(s.Count))
			}
		}
	}

	if m.next.Has(feature.KeptLetters) {
		m.queues.deletePurgedLetters(g, c, e)
	}
	return r
}
