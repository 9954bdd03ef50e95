package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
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

// writeSchedule writes the scheduled records. It writes no chunk if there are none.
func (v *scheduleView) writeSchedule(w *chunkWriter) {
	if v.ScheduleCount() == 0 {
		return
	}
	w.begin(chunkSchedule)
	w.put(numbers(new(uint64(v.ScheduleCount()))))
	addAll(w, chunkSchedule, v.Schedule(0), func(s *Scheduled) itemFields { return s.item })
}

func (sm *scheduleMachine) readScheduleHead(r *restorer, c *codec.Cursor) error {
	read(c, numbers(&r.wantOptional.scheduled))
	return nil
}

func (sm *scheduleMachine) readScheduled(r *restorer, c *codec.Cursor) error {
	s := new(Scheduled)
	v := &sm.m.next
	if !read(c, s.item) {
		return nil
	}

	// A requeued record keeps its id and moves to a higher offset, so an id is never ahead of its offset.
	_, later := btree.First(&sm.scheduled, s.ID)
	idFits := !later && !isFutureID(s.ID, v.scheduleID(s.At)+1)

	_, taken := btree.Get(&sm.scheduledByOffset, s.At)
	stored := r.schedulePart != nil && s.At >= r.schedulePart.low && s.At < r.schedulePart.next && !taken
	if !idFits || !stored || s.By == "" || sm.m.parts[s.Target] == nil {
		return checkpointError("scheduled record %d is out of order, or is not stored in the schedule", s.ID)
	}

	sm.putScheduled(s)
	return nil
}
