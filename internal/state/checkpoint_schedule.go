package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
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
	addAll(w, chunkSchedule, c.view.Schedule(0), func(s *Scheduled) itemFields { return s.item })
}

func (r *restorer) scheduleHead(c *codec.Cursor) error {
	read(c, numbers(&r.wantOptional.scheduled))
	return nil
}

func (r *restorer) scheduled(c *codec.Cursor) error {
	s, v := new(Scheduled), &r.m.next
	if !read(c, s.item) {
		return nil
	}

	_, later := v.scheduled.first(s.ID)
	_, taken := v.scheduledByOffset.get(s.At)
	if r.home == nil || later || future(s.ID, v.scheduleID(s.At)+1) || s.At < r.home.low ||
		s.At >= r.home.next || taken || s.By == "" || r.m.parts[s.Target] == nil {
		return checkpointError("scheduled record %d is out of order, or is not stored in the schedule", s.ID)
	}

	v.putScheduled(s)
	return nil
}
