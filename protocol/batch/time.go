package batch

import "github.com/waxwing-mq/waxwing/internal/codec"

// Timestamp returns the time of a record as Kafka's clients see and search it (unix ms): its event time, or else its
// append time. The header decides whether event times count at all; see HasEventTime.
func (m *Meta) Timestamp(r *Record) (ms int64, appendTime bool) {
	if m.Flags&HasEventTime == 0 || r.EventTime.IsZero() {
		return m.TimeMs, true
	}
	return r.EventTime.UnixMilli(), false
}

// MaxTimestamp returns a time that no Timestamp of the batch exceeds. It is the largest one, unless records were
// removed. Without records it is -1.
func (m *Meta) MaxTimestamp() int64 {
	switch {
	case m.Len() == 0:
		return -1
	case m.Flags&HasEventTime == 0:
		return m.TimeMs
	case m.Flags&LacksEventTime != 0:
		return max(m.TimeMs, m.MaxEventMs)
	}
	return m.MaxEventMs
}

// MaxTimestamp is Meta.MaxTimestamp for a valid stored batch.
func MaxTimestamp(stored []byte) int64 {
	var m Meta
	c := codec.NewCursor(stored[min(headerAt, len(stored)):])
	start := c

	// For most batches, the start of the header is enough.
	if compacted := parseHeaderStart(&c, &m); compacted || m.Flags&HasEventTime != 0 {
		parseHeader(&start, &m)
	}
	return m.MaxTimestamp()
}

// addEventTime notes the event time of the next record, or that it has none.
func (info *Info) addEventTime(ms int64, timed bool) {
	switch noneSoFar := info.Flags&HasEventTime == 0; {
	case !timed && noneSoFar:
		// LacksEventTime is set only together with HasEventTime; the last case makes up for it.
	case !timed:
		info.Flags |= LacksEventTime
	case !noneSoFar:
		info.MaxEventMs = max(info.MaxEventMs, ms)
	default:
		info.Flags = info.Flags | HasEventTime
		info.MaxEventMs = ms
		if info.Count > 0 {
			info.Flags |= LacksEventTime
		}
	}
}
