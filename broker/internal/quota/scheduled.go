package quota

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// recentFor limits how long a finished record counts. Its publisher cannot free the space while the waiting records
	// of others keep it in the schedule.
	recentFor = time.Minute

	spanLength = 100 * time.Millisecond
)

// recentlyScheduled remembers what was scheduled through this node. A record that is canceled or delivered leaves the
// replicated state at once, but stays on the disk until the schedule is trimmed.
type recentlyScheduled struct{ spans []*scheduledSpan }

// scheduledSpan is what was scheduled within spanLength.
type scheduledSpan struct {
	began time.Time
	last  topic.Offset // the end of the schedule when the last record was admitted
	bytes atomic.Int64 // It may be lowered without the quota's lock.
}

// add notes a record that is about to be appended at or after an offset of the schedule.
func (r *recentlyScheduled) add(at topic.Offset, bytes int) *scheduledSpan {
	if len(r.spans) == 0 || time.Since(r.spans[len(r.spans)-1].began) >= spanLength {
		r.spans = append(r.spans, &scheduledSpan{began: time.Now()})
	}

	span := r.spans[len(r.spans)-1]
	span.last = at
	span.bytes.Add(int64(bytes))
	return span
}

// stored returns the recent bytes that the schedule still has, and forgets the others.
func (r *recentlyScheduled) stored(schedule *topicstate.Partition) (bytes uint64) {
	r.spans = slices.DeleteFunc(r.spans, func(span *scheduledSpan) bool {
		isTrimmed := span.last < schedule.Low || schedule.Low == schedule.Next
		return isTrimmed || time.Since(span.began) >= recentFor
	})

	for _, span := range r.spans {
		bytes += uint64(span.bytes.Load())
	}
	return bytes
}
