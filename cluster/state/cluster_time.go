package state

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// AdvanceTime moves log time forward to ToMs (unix ms). Log time stands still while the whole cluster is stopped, so
// the leader proposes this command after such a stop. Log time never goes back, so a repeat changes nothing.
type AdvanceTime struct {
	ToMs int64
}

func (c *AdvanceTime) fields(f *codec.Fields) {
	codec.UintMax(f, &c.ToMs, timeMsMax)
}

// Advance is one jump of log time, made by an AdvanceTime.
type Advance struct {
	AtMs int64 // log time after the step
	ByMs int64
}

// advancesMax is how many steps are remembered individually. Older ones are merged; records are then kept longer, never
// shorter.
const advancesMax = 64

// onAdvanceTime moves log time. Producers do not age by it, so duplicates of batches from before the stop are still
// recognised.
func (m *Machine) onAdvanceTime(c *AdvanceTime, _ *Effects) Result {
	by := c.ToMs - m.next.timeMs
	if by <= 0 {
		return Result{}
	}

	if m.next.timeMs > 0 { // Otherwise log time begins with this command, and nothing can have aged.
		m.next.advances = withAdvance(m.next.advances, Advance{AtMs: c.ToMs, ByMs: by})
		m.producers.native.postpone(by)
		m.producers.kafka.postpone(by)
	}

	m.next.timeMs = c.ToMs
	return Result{}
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
func (v *View) Advances() []Advance { return v.advances }

// ExpiryMs returns the append time before which records are older than age at the log time nowMs. It leaves out the
// time that AdvanceTime skipped, so a wrong clock at a start does not make records old.
func (v *View) ExpiryMs(nowMs int64, age time.Duration) int64 {
	cutoff := nowMs - age.Milliseconds()
	for i := len(v.advances) - 1; i >= 0 && v.advances[i].AtMs > cutoff; i-- {
		cutoff -= v.advances[i].ByMs
	}
	return cutoff
}

// postpone moves the last use of every producer forward.
func (ps *producers) postpone(byMs int64) {
	for p := ps.root.oldest(ofAll); p != &ps.root; p = p.links[ofAll].newer {
		p.usedMs += byMs
	}
}

// writeAdvances writes the jumps of log time. It writes no chunk if there were none.
func (v *View) writeAdvances(w *chunkWriter) {
	if len(v.advances) == 0 {
		return
	}

	w.begin(chunkTime)
	w.buf = codec.AppendArray(w.buf, 2*len(v.advances))
	for _, a := range v.advances {
		w.buf = codec.AppendUint(codec.AppendUint(w.buf, uint64(a.AtMs)), uint64(a.ByMs))
	}
}

// readAdvances reads the only item of the chunk of time.
func (r *restorer) readAdvances(c *codec.Cursor) error {
	v := &r.m.next
	n := c.Array(2 * advancesMax)
	if len(v.advances) > 0 || n%2 != 0 || n == 0 {
		c.Fail(codec.ErrCount)
	}

	last := int64(0)
	for range n / 2 {
		a := Advance{AtMs: int64(c.UintMax(timeMsMax)), ByMs: int64(c.UintMax(timeMsMax))}
		if c.Err() == nil && (a.AtMs <= last || a.AtMs > v.timeMs || a.ByMs == 0) {
			return checkpointError("log time is %d ms, and was moved by %d ms at %d ms, after %d ms", v.timeMs, a.ByMs,
				a.AtMs, last)
		}
		last = a.AtMs
		v.advances = append(v.advances, a)
	}

	return nil
}
