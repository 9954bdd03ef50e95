package schedulestate

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

func (s *Scheduled) item(f *codec.Fields) {
	codec.UintMax(f, &s.ID, field.IDMax)
	codec.UintMax(f, &s.At, math.MaxInt64)
	codec.UintMax(f, &s.DueMs, field.TimeMsMax)
	codec.UintMax(f, &s.NextMs, field.TimeMsMax)
	codec.UintMax(f, &s.CreatedMs, field.TimeMsMax)
	codec.UintMax(f, &s.Bytes, math.MaxInt32)
	codec.Uint(f, &s.Target)
	codec.Str(f, &s.By, field.PrincipalBytesMax)
	codec.Str(f, &s.Postponed, field.ReasonBytesMax)
}

// WriteSchedule writes the scheduled records. It writes no chunk if there are none.
func (v *ScheduleView) WriteSchedule(w *checkpoint.Writer) {
	if v.ScheduleCount() == 0 {
		return
	}
	w.Begin(checkpoint.Schedule)
	w.Put(checkpoint.Numbers(new(uint64(v.ScheduleCount()))))
	checkpoint.AddAll(w, checkpoint.Schedule, v.Schedule(0), func(s *Scheduled) checkpoint.Item { return s.item })
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	m           *Machine
	fits        func(*Scheduled) bool
	count       uint64             // as the first item has announced
	credentials []sharedCredential // by their number
}

// NewReader returns a reader for m. fits reports whether a record fits the partitions and the ids of the cluster.
func (m *Machine) NewReader(fits func(*Scheduled) bool) *Reader {
	return &Reader{m: m, fits: fits}
}

// Finish checks the number of items.
func (r *Reader) Finish() error {
	return checkpoint.CheckCount("scheduled records", r.m.ScheduleCount(), r.count)
}

// ReadScheduleHead reads the first item of the chunks of the schedule.
func (r *Reader) ReadScheduleHead(c *codec.Cursor) error {
	checkpoint.Read(c, checkpoint.Numbers(&r.count))
	return nil
}

// ReadScheduled reads any later item.
func (r *Reader) ReadScheduled(c *codec.Cursor) error {
	s := new(Scheduled)
	if !checkpoint.Read(c, s.item) {
		return nil
	}

	_, later := btree.First(&r.m.scheduled, s.ID)
	if later || r.m.IsScheduledAt(s.At) || s.By == "" || !r.fits(s) {
		return checkpoint.Errorf("scheduled record %d is out of order, or is not stored in the schedule", s.ID)
	}

	r.m.Add(s, nil)
	return nil
}
