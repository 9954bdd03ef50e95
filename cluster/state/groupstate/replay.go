package groupstate

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ReplayItem names a dead record that the group will get again, and its dead letter, which the replay settles.
type ReplayItem struct {
	Record     topic.Position
	DeadLetter topic.Position // zero for a parked record, which has no dead letter
}

func (r *ReplayItem) Fields(f *codec.Fields) {
	field.Position(&r.Record, f)
	field.Position(&r.DeadLetter, f)
}

// ReplayDead delivers dead records again, to this group only. It skips records that were replayed before or that are
// deleted; Result.Count counts the others.
type ReplayDead struct {
	Group topic.Name
	ID    topic.GroupID
	Items []ReplayItem
	By    string
}

func (c *ReplayDead) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Packed(f, &c.Items, field.PositionsMax, (*ReplayItem).Fields)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// Span is a range of records in a partition.
type Span struct {
	topic.Position
	Count uint64
}

func (s *Span) Fields(f *codec.Fields) {
	field.Position(&s.Position, f)
	codec.UintMax(f, &s.Count, settledAheadMax)
}

// PurgeDead forgets dead records for good: parked records, and dead letters of the group. Dead letters that no group
// needs any more are deleted from the front of their topic. Result.Count counts the records.
type PurgeDead struct {
	Group      topic.Name
	ID         topic.GroupID
	Items      []Span
	DeadLetter topic.Name // the dead-letter topic, if By may delete from it; otherwise empty
	By         string
}

func (c *PurgeDead) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Packed(f, &c.Items, field.PositionsMax, (*Span).Fields)
	codec.Str(f, &c.DeadLetter, topic.MaxBytes)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// groupByID finds the group with this name and id. It refuses a group that was deleted and created again.
func (k *Checker) groupByID(name topic.Name, id topic.GroupID) (*Group, apply.Result, bool) {
	g, r, ok := k.findGroup(name)
	if ok && g.ID != id {
		return nil, apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("group %s was deleted and created again; look at it again", name)}, false
	}
	return g, r, ok
}

// Replay is what the check of a ReplayDead has found.
type Replay struct {
	group  *Group
	added  map[*topicstate.LivePartition]int // the number of records in each partition, as far as the check got
	growth groupGrowth
}

// CheckReplayDead checks both limits before the first record is replayed.
func (k *Checker) CheckReplayDead(c *ReplayDead) (Replay, apply.Result) {
	g, r, ok := k.groupByID(c.Group, c.ID)
	if !ok {
		return Replay{}, r
	}

	// At worst, each item adds a pending replay, and a settled range in the dead-letter topic.
	growth := groupGrowth{recordBytes: len(c.Items) * (pendingReplay{}.size() + rangeBytes), finishes: true}
	replay := Replay{g, map[*topicstate.LivePartition]int{}, growth}

	// Pending replays have the same limit per partition as parked records.
	consumes := matcherOf(&g.Spec)
	pending := map[*topicstate.LivePartition]int{}
	for i := range c.Items {
		part := k.readable(consumes, c.Items[i].Record)
		if part == nil {
			continue
		}

		if replay.added[part] == 0 {
			cur, _ := k.peekCursor(g, part)
			pending[part] = cur.PendingReplayCount()
		}
		replay.added[part]++
		if pending[part]+replay.added[part] > k.limits.GroupParked {
			return replay, apply.LimitReached(apply.LimitParked,
				"at most %d dead records of a partition can be delivered again at once; let the group settle some first",
				k.limits.GroupParked)
		}
	}

	r, _ = k.checkGrowth(g, growth)
	return replay, r
}

// ReplayDead makes a group deliver dead records again, or none if that would exceed a limit. It leaves out
// records that the group can no longer read. The result counts the replayed ones.
func (m *Machine) ReplayDead(c *ReplayDead, e *apply.Effects) apply.Result {
	replay, r := m.CheckReplayDead(c)
	g := replay.group
	for part := range replay.added { // Even a refused command stores these cursors, and all releases must agree.
		m.editCursor(g, part)
	}
	if !r.Status.Done() {
		return r
	}
	m.reserveGroupBytes(g, replay.growth)

	consumes := matcherOf(&g.Spec)
	for i := range c.Items {
		part := m.readable(consumes, c.Items[i].Record)
		if part != nil && m.replay(g, part, &c.Items[i]) {
			r.Count++
		}
	}

	if r.Count > 0 {
		m.setGroup(new(*g), e) // The copy wakes the members that wait for records; see View.HasSameGroup.
	}
	return r
}

// readable returns the partition of a record that a group can read, or nil.
func (k *Checker) readable(consumes func(topic.Name) bool, p topic.Position) *topicstate.LivePartition {
	part := k.parts.Find(p.Partition)
	if part == nil || !consumes(part.Topic()) || p.Offset < part.Low() || p.Offset >= part.Next() {
		return nil
	}
	return part
}

// replay schedules a readable record for delivery. It returns false if that was done before or is not possible.
func (m *Machine) replay(g *Group, part *topicstate.LivePartition, item *ReplayItem) bool {
	cur := m.editCursor(g, part)
	at := item.Record.Offset
	if item.DeadLetter.Partition == 0 {
		return cur.replayParked(at)
	}

	// Settling the dead letter makes the replay idempotent: a repeated command finds it settled.
	deadLetters := m.parts.Find(item.DeadLetter.Partition)
	if deadLetters == nil || deadLetters.Topic() != g.Spec.DeadLetterTopic() ||
		settleDeadLetters(m.editCursor(g, deadLetters), deadLetters.Next(), item.DeadLetter.Offset, 1) == 0 {
		return false
	}

	cur.replaySettled(at)
	return true
}

// settleDeadLetters settles dead letters and returns how many were not settled before. Their partition ends at
// next.
func settleDeadLetters(cur *Cursor, next, from topic.Offset, count uint64) uint64 {
	end := min(from+topic.Offset(count), next)
	if from >= end || end-cur.AckFloor > settledAheadMax {
		return 0
	}

	before := uint64(cur.AckFloor) + cur.SettledCount()
	cur.settle(from, end)
	return uint64(cur.AckFloor) + cur.SettledCount() - before
}

// CheckPurgeDead checks the command, and returns its group. If it returns nil, the Result is the refusal.
func (k *Checker) CheckPurgeDead(c *PurgeDead) (*Group, apply.Result) {
	g, r, ok := k.groupByID(c.Group, c.ID)
	if !ok {
		return nil, r
	}

	// The caller's right to delete was checked for the topic that the command names, and for no other.
	if c.DeadLetter != "" && c.DeadLetter != g.Spec.DeadLetterTopic() {
		return nil, apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("group %s has another dead-letter topic by now; look at its dead records again", c.Group)}
	}
	if err := k.checkProtectedDead(g, c); err != nil {
		return nil, ProtectionRefusal(err)
	}

	return g, r
}

// PurgeDead settles dead letters and forgets parked records. The partition of each item says which of the two it is.
// It returns the trims with which the caller deletes the dead letters, in order.
func (m *Machine) PurgeDead(c *PurgeDead) (trims []topicstate.LowOffset, _ apply.Result) {
	g, r := m.CheckPurgeDead(c)
	if g == nil {
		return nil, r
	}

	for _, s := range c.Items {
		part := m.parts.Find(s.Partition)
		switch {
		case part == nil: // The topic was deleted meanwhile.
		case part.Topic() == c.DeadLetter:
			r.Count += settleDeadLetters(m.editCursor(g, part), part.Next(), s.Offset, s.Count)
			if !m.Has(feature.KeptLetters) {
				trims = append(trims, topicstate.LowOffset{Partition: part.ID(), Low: m.editCursor(g, part).AckFloor})
			}
		default:
			// This also works in a topic that the group has left. Peeking first avoids creating a cursor.
			if cur, _ := m.peekCursor(g, part); cur.ParkedCount() > 0 {
				r.Count += m.editCursor(g, part).dropParked(s.Offset, s.Offset+topic.Offset(s.Count))
			}
		}
	}

	if m.Has(feature.KeptLetters) {
		trims = m.purgedLetters(g, c)
	}
	return trims, r
}
