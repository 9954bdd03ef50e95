package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in chunks of groups, after their first.
const (
	groupTag   = 0
	cursorTag  = 1
	settledTag = 2 // of the last cursor: pairs of a gap and a length
	attemptTag = 3 // of the last cursor: offset, count, due, reason
	parkedTag  = 4 // of the last cursor
	replayTag  = 5 // of the last cursor, before its attempts
	countTag   = 6 // the last item: the number of items after the first
	holderTag  = 7 // of the last cursor: offset and holder of a detached lease
	letterTag  = 8 // of the last cursor: offset, and the position of its dead letter

	skipCountsTag = 9 // of the last cursor, from cluster version 2 on
)

// settledItemBytes is where an item of settled ranges ends.
const settledItemBytes = 64 << 10

// groups writes no chunk if there never was a group: older programs cannot read one.
func (c *Checkpoint) groups(w *chunkWriter) {
	v := c.view
	if v.nextGroup == 1 {
		return
	}

	w.begin(chunkGroups)
	w.put(numbers((*uint64)(&v.nextGroup), new(uint64(v.groups.len)), new(uint64(v.cursors.len))))
	w.items = 0
	addAll(w, chunkGroups, v.Groups(""), func(g *Group) itemFields { return g.item })
	for key, cur := range v.cursors.entries("") {
		if w.ended {
			return
		}
		cur.items(w, readCursorKey(key))
	}
	w.put(numbers(new(uint64(countTag)), &w.items))
}

func (g *Group) item(f *codec.Fields) {
	tag(f, groupTag)
	codec.Str(f, &g.Name, topic.MaxBytes)
	codec.Uint(f, &g.ID)
	codec.UintMax(f, &g.CreatedMs, timeMsMax)
	codec.Str(f, &g.CreatedBy, principalBytesMax)
	codec.Str(f, &g.DeadLetterBy, principalBytesMax)
	f.Bool(&g.Paused)
	codec.Uint(f, &g.Resets)
	setting.Group.Fields(f, &g.Spec, nil)
}

func (c *Cursor) item(key *cursorKey) itemFields {
	return func(f *codec.Fields) {
		tag(f, cursorTag)
		codec.Uint(f, &key.partition)
		codec.Uint(f, &key.group)
		codec.UintMax(f, &c.AckFloor, math.MaxInt64)
		codec.UintMax(f, &c.start, math.MaxInt64)
		f.Uints(&c.Lost, &c.Retries, &c.Dead, &c.Replays)
	}
}

// recordItem is an item about the record at an offset.
func recordItem(kind uint64, at *topic.Offset, rest itemFields) itemFields {
	return func(f *codec.Fields) {
		tag(f, kind)
		codec.UintMax(f, at, math.MaxInt64)
		rest(f)
	}
}

func (replayMark) fields(*codec.Fields) {}

func (a *Attempt) fields(f *codec.Fields) {
	codec.Uint(f, &a.Count)
	f.Require(a.Count > 0, codec.ErrRange)
	codec.UintMax(f, &a.DueMs, timeMsMax+DelayMsMax)
	codec.Str(f, &a.Reason, retryReasonBytesMax)
}

func (p *ParkedRecord) fields(f *codec.Fields) {
	codec.Uint(f, &p.Count)
	codec.UintMax(f, &p.AtMs, timeMsMax)
	codec.Str(f, &p.Reason, reasonBytesMax)
}

func settledItem(packed *[]byte) itemFields {
	return func(f *codec.Fields) {
		tag(f, settledTag)
		f.BinInPlace(packed, 2*settledItemBytes)
	}
}

// items writes the cursor and what is known of its records.
func (c *Cursor) items(w *chunkWriter, key cursorKey) {
	w.add(c.item(&key))
	if c.Skipped != (SkipCounts{}) {
		w.add(c.Skipped.item)
	}

	c.settledItems(w)
	for at := range c.PendingReplays() {
		w.add(recordItem(replayTag, &at, replayMark{}.fields))
	}

	for at, a := range c.Attempts() {
		w.add(recordItem(attemptTag, &at, a.fields))
	}

	for at, p := range c.Parked() {
		w.add(recordItem(parkedTag, &at, p.fields))
	}

	for at, h := range c.DetachedLeases() {
		w.add(recordItem(holderTag, &at, h.fields))
	}

	for at, l := range c.letters.from(0) {
		w.add(recordItem(letterTag, &at, l.fields))
	}
}

// settledItems writes ranges, not the bitmap: equal bitmaps can have different bytes.
func (c *Cursor) settledItems(w *chunkWriter) {
	var packed []byte
	flush := func() {
		if len(packed) > 0 {
			w.add(settledItem(&packed))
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
