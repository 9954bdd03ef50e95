package groupstate

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of the items that follow the header in the chunks of groups.
const (
	groupTag  = 0
	CursorTag = 1
	countTag  = 6 // the last item: the number of items between the header and it

	// These items describe the cursor that precedes them.
	settledTag    = 2 // settled ranges, as pairs of a gap and a length
	AttemptTag    = 3 // a failed or postponed delivery: offset, count, due time, reason, postponements if any
	parkedTag     = 4 // a parked record
	replayTag     = 5 // a record that will be delivered again; must come before the attempts
	holderTag     = 7 // offset and holder of a detached lease
	deadLetterTag = 8 // the offset of a record, and the position of its dead letter
	skipCountsTag = 9 // the SkipCounts, from cluster version 2 on

	interruptedTag = 10 // a record that a worker has started and released, from cluster version 4 on
	recentLossTag  = 11 // from cluster version 4 on
)

// settledItemBytes is the size at which an item of settled ranges ends, and the next one begins.
const settledItemBytes = 64 << 10

// WriteGroups writes the native groups and their cursors. It writes no chunk while the counter of group ids has its
// initial value.
func (v *GroupView) WriteGroups(w *checkpoint.Writer) {
	if v.nextGroup == 1 {
		return
	}

	w.Begin(checkpoint.Groups)
	w.Put(checkpoint.Numbers((*uint64)(&v.nextGroup), new(uint64(btree.Len(&v.groups))),
		new(uint64(btree.Len(&v.cursors)))))

	itemsBefore := w.Items()
	checkpoint.AddAll(w, checkpoint.Groups, v.Groups(""), func(g *Group) checkpoint.Item { return g.item })
	for key, cur := range btree.Entries(&v.cursors, "") {
		if w.Ended() {
			return
		}
		cur.writeItems(w, readCursorKey(key))
	}

	w.Put(checkpoint.Numbers(new(uint64(countTag)), new(w.Items()-itemsBefore)))
}

func (g *Group) item(f *codec.Fields) {
	checkpoint.Tag(f, groupTag)
	codec.Str(f, &g.Name, topic.MaxBytes)
	codec.Uint(f, &g.ID)
	codec.UintMax(f, &g.CreatedMs, field.TimeMsMax)
	codec.Str(f, &g.CreatedBy, field.PrincipalBytesMax)
	codec.Str(f, &g.DeadLetterBy, field.PrincipalBytesMax)
	f.Bool(&g.Paused)
	codec.Uint(f, &g.Resets)
	setting.Group.Fields(f, &g.Spec, nil)

	// A group that was never restored has the item of cluster version 1.
	if len(g.RestoredBy) > 0 || f.Reading() && !f.Missing() {
		codec.List(f, &g.RestoredBy, restoredByMax, field.Principal)
		f.Require(len(g.RestoredBy) > 0, codec.ErrCount)
	}
}

func (c *Cursor) item(key *cursorKey) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, CursorTag)
		codec.Uint(f, &key.partition)
		codec.Uint(f, &key.group)
		codec.UintMax(f, &c.AckFloor, math.MaxInt64)
		codec.UintMax(f, &c.start, math.MaxInt64)
		f.Uints(&c.Lost, &c.Retries, &c.Dead, &c.Replays)
	}
}

// recordItem is an item about the record at an offset.
func recordItem(kind uint64, at *topic.Offset, rest checkpoint.Item) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, kind)
		codec.UintMax(f, at, math.MaxInt64)
		rest(f)
	}
}

func (pendingReplay) Fields(*codec.Fields) {}

func (a *Attempt) Fields(f *codec.Fields) {
	codec.Uint(f, &a.Count)
	f.Require(a.Count > 0, codec.ErrRange)
	codec.UintMax(f, &a.DueMs, field.TimeMsMax+DelayMsMax)
	codec.Str(f, &a.Reason, field.ReasonBytesMax)

	// A record that was never postponed has the item of cluster version 1.
	if a.Postponed > 0 || f.Reading() && !f.Missing() {
		codec.UintMax(f, &a.Postponed, a.Count)
		f.Require(a.Postponed > 0, codec.ErrRange)
		f.Bool(&a.LastPostponed)
	}
}

func (p *ParkedRecord) Fields(f *codec.Fields) {
	codec.Uint(f, &p.Count)
	codec.UintMax(f, &p.AtMs, field.TimeMsMax)
	codec.Str(f, &p.Reason, field.ReasonBytesMax)
}

func settledItem(packed *[]byte) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, settledTag)
		f.BinInPlace(packed, 2*settledItemBytes)
	}
}

// writeItems writes the cursor, and then its state for single records.
func (c *Cursor) writeItems(w *checkpoint.Writer, key cursorKey) {
	w.Add(c.item(&key))
	if c.Skipped != (SkipCounts{}) {
		w.Add(c.Skipped.item)
	}
	if c.recentLoss.records > 0 {
		w.Add(c.recentLoss.item)
	}

	// Settled ranges and replays come first. Restore checks each later item against Cursor.Settled, which depends on both.
	c.writeSettled(w)
	for at := range c.PendingReplays() {
		w.Add(recordItem(replayTag, &at, pendingReplay{}.Fields))
	}

	for at, a := range c.Attempts() {
		w.Add(recordItem(AttemptTag, &at, a.Fields))
	}

	for at := range sparseFrom(c.interrupted, 0) {
		w.Add(recordItem(interruptedTag, &at, interruption{}.Fields))
	}

	for at, p := range c.Parked() {
		w.Add(recordItem(parkedTag, &at, p.Fields))
	}

	for at, h := range c.DetachedLeases() {
		w.Add(recordItem(holderTag, &at, h.Fields))
	}

	for at, l := range sparseFrom(c.deadLetters, 0) {
		w.Add(recordItem(deadLetterTag, &at, l.Fields))
	}
}

// writeSettled writes the settled records as ranges. It does not serialise the bitmap, because equal bitmaps can have
// different bytes.
func (c *Cursor) writeSettled(w *checkpoint.Writer) {
	var packed []byte
	flush := func() {
		if len(packed) > 0 {
			w.Add(settledItem(&packed))
			packed = packed[:0]
		}
	}

	last := c.AckFloor
	for from, end := range c.SettledAbove() {
		packed = codec.AppendUint(codec.AppendUint(packed, uint64(from-last)), uint64(end-from))
		last = end
		if len(packed) >= settledItemBytes {
			flush()
		}
	}
	flush()
}
