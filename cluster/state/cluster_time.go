package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// AdvanceTime moves log time forward to ToMs (unix ms). Log time stands still while the whole cluster is stopped, so
// the leader proposes this command after such a stop. Log time never goes back, so a repeat changes nothing.
type AdvanceTime struct {
	ToMs int64
}

func (c *AdvanceTime) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.ToMs, field.TimeMsMax)
}

// onAdvanceTime moves log time. Producers do not age by it, so duplicates of batches from before the stop are still
// recognised.
func (m *Machine) onAdvanceTime(c *AdvanceTime, _ *apply.Effects) apply.Result {
	if byMs := m.timeline.Advance(c.ToMs); byMs > 0 {
		m.producers.Postpone(byMs)
	}
	return apply.Result{}
}
