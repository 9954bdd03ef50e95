package timeline

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Advance is one jump of log time, made by an AdvanceTime.
type Advance struct {
	AtMs int64 // log time after the step
	ByMs int64
}

// advancesMax is how many steps are remembered individually. Older ones are merged; records are then kept longer, never
// shorter.
const advancesMax = 64

// Advance moves log time forward to toMs. It returns the time that was skipped, by which nothing should age.
func (m Machine) Advance(toMs int64) (byMs int64) {
	if toMs > m.timeMs && m.timeMs > 0 { // Without a log time, nothing can have aged.
		byMs = toMs - m.timeMs
		m.advances = withAdvance(m.advances, Advance{AtMs: toMs, ByMs: byMs})
	}

	m.timeMs = max(m.timeMs, toMs)
	return byMs
}

// withAdvance returns the list with one more advance. It makes a new list, because views share the old one.
func withAdvance(old []Advance, a Advance) []Advance {
	list := append(make([]Advance, 0, len(old)+1), old...)
	if len(list) == advancesMax {
		list[1].ByMs += list[0].ByMs
		list = list[1:]
	}
	return append(list, a)
}

// Advances lists the steps of log time, the oldest first.
func (v *Point) Advances() []Advance { return v.advances }

// ExpiryMs returns the append time before which records are older than age at the log time nowMs. It leaves out the
// time that AdvanceTime skipped, so a wrong clock at a start does not make records old.
func (v *Point) ExpiryMs(nowMs int64, age time.Duration) int64 {
	cutoff := nowMs - age.Milliseconds()
	for i := len(v.advances) - 1; i >= 0 && v.advances[i].AtMs > cutoff; i-- {
		cutoff -= v.advances[i].ByMs
	}
	return cutoff
}

// WriteAdvances writes the jumps of log time. It writes no chunk if there were none.
func (v *Point) WriteAdvances(w *checkpoint.Writer) {
	if len(v.advances) == 0 {
		return
	}

	w.Begin(checkpoint.Time)
	w.PutEncoded(func(dst []byte) []byte {
		dst = codec.AppendArray(dst, 2*len(v.advances))
		for _, a := range v.advances {
			dst = codec.AppendUint(codec.AppendUint(dst, uint64(a.AtMs)), uint64(a.ByMs))
		}
		return dst
	})
}

// ReadAdvances reads the only item of the chunk of time.
func (m Machine) ReadAdvances(c *codec.Cursor) error {
	n := c.Array(2 * advancesMax)
	if len(m.advances) > 0 || n%2 != 0 || n == 0 {
		c.Fail(codec.ErrCount)
	}

	last := int64(0)
	for range n / 2 {
		a := Advance{AtMs: int64(c.UintMax(field.TimeMsMax)), ByMs: int64(c.UintMax(field.TimeMsMax))}
		if c.Err() == nil && (a.AtMs <= last || a.AtMs > m.timeMs || a.ByMs == 0) {
			return checkpoint.Errorf("log time is %d ms, and was moved by %d ms at %d ms, after %d ms", m.timeMs, a.ByMs,
				a.AtMs, last)
		}
		last = a.AtMs
		m.advances = append(m.advances, a)
	}

	return nil
}
