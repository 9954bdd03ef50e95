package schedulestate

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CancelScheduled removes a scheduled record.
type CancelScheduled struct {
	ID    topic.Offset
	By    string // If set, the record must have this publisher.
	Admin string // the administrator who cancels the record, if By is empty
}

func (c *CancelScheduled) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.Str(f, &c.Admin, field.PrincipalBytesMax)
}

// CheckCancel returns the record that a command cancels. If it returns nil, the Result is the refusal.
func (v *ScheduleView) CheckCancel(c *CancelScheduled) (*Scheduled, apply.Result) {
	s, ok := v.ScheduledRecord(c.ID)
	if !ok || c.By != "" && c.By != s.By {
		return nil, NotScheduled(c.ID)
	}
	return s, apply.Result{}
}

// PostponeScheduled notes why a record could not be published, and when to try again.
type PostponeScheduled struct {
	ID     topic.Offset
	NextMs int64
	Reason string
}

func (c *PostponeScheduled) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.UintMax(f, &c.NextMs, field.TimeMsMax)
	f.Text(&c.Reason, field.ReasonBytesMax)
}

// PostponeScheduled applies the command.
func (m *Machine) PostponeScheduled(c *PostponeScheduled, _ *apply.Effects) apply.Result {
	s, ok := m.ScheduledRecord(c.ID)
	if !ok {
		return NotScheduled(c.ID)
	}

	postponed := *s
	postponed.NextMs = c.NextMs
	postponed.Postponed = c.Reason
	m.putScheduled(&postponed)
	return apply.Result{}
}

// NotScheduled is the refusal of a command about a record that is not in the schedule.
func NotScheduled(id topic.Offset) apply.Result {
	return apply.Result{Status: apply.StatusNotFound,
		Text: fmt.Sprintf("there is no scheduled record %d: it was published or cancelled, or never existed", id)}
}
