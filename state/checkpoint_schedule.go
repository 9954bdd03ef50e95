package state

import (
	"math"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/waxwing-mq/waxwing/protocol/codec"
	"github.com/waxwing-mq/waxwing/topic"
)

func (s *Scheduled) item(f *codec.Fields) {
	codec.UintMax(f, &s.ID, idMax)
	codec.UintMax(f, &s.At, math.MaxInt64)
	codec.UintMax(f, &s.DueMs, timeMsMax)
	codec.UintMax(f, &s.NextMs, timeMsMax)
	codec.UintMax(f, &s.CreatedMs, timeMsMax)
	codec.UintMax(f, &s.Bytes, math.MaxInt32)
	codec.Uint(f, &s.Target)
	codec.Str(f, &s.By, principalBytesMax)
	codec.Str(f, &s.Postponed, reasonBytesMax)
}

// schedule writes no chunk if no record is scheduled.
func (c *Checkpoint) schedule(w *chunkWriter) {
	if c.view.ScheduleCount() == 0 {
		return
	}
	w.begin(chunkSchedule)
	w.put(numbers(new(uint64(c.view.ScheduleCount()))))
	c.view.Schedule(0, func(s *Scheduled) bool { return w.add(s.item) })
}

// restoredSchedule counts what is still missing of the schedule.
type restoredSchedule struct {
	left uint64
	next topic.Offset // no id is lower
}

// scheduled reads an item of the chunks of the schedule.
func (r *restorer) scheduled(c *codec.Cursor) error {
	if r.schedule == nil {
		r.schedule = &restoredSchedule{}
		read(c, numbers(&r.schedule.left))
		return nil
	}
	s := new(Scheduled)
	if !read(c, s.item) {
		return nil
	}
	home := r.home
	if home == nil || s.ID < r.schedule.next || future(s.ID, r.m.next.scheduleID(s.At+1)) || s.At < home.low ||
		s.At >= home.next || !free(r.m.next.scheduledByOffset, s.At) || r.schedule.left == 0 || s.By == "" {
		return checkpointError("record %d waits for delivery, and has no place", s.ID)
	}
	r.schedule.left--
	r.schedule.next = s.ID + 1
	r.m.next.putScheduled(s)
	return nil
}

// end reports missing items.
func (s *restoredSchedule) end() error {
	if s != nil && s.left > 0 {
		return checkpointError("%d records that wait for delivery are missing", s.left)
	}
	return nil
}

// free reports whether no scheduled record has this offset.
func free(places *iradix.Tree[*Scheduled], at topic.Offset) bool {
	_, taken := places.Get(idKey(at))
	return !taken
}
