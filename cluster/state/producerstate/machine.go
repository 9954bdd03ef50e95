package producerstate

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Machine applies publishes, and remembers the sequences and idempotency keys that detect duplicates. It has no
// part in a View, because almost every publish changes its data.
type Machine struct {
	parts   *topicstate.Appender
	imports *importstate.ImportView
	limits  *apply.Limits

	// inheritedEnd returns where a partition ended at the last recovery, or 0.
	inheritedEnd func(topic.PartitionID) topic.Offset

	native *producers
	kafka  *producers // see feature.KafkaProducers
	keys   *keySet

	results []apply.BatchResult // preallocated results that newResults hands out
}

// New returns a machine without producers, which appends through parts. inheritedEnd returns where a
// partition ended at the last recovery, or 0.
func New(parts *topicstate.Appender, imports *importstate.ImportView, limits *apply.Limits,
	inheritedEnd func(topic.PartitionID) topic.Offset) *Machine {
	m := &Machine{parts: parts, imports: imports, limits: limits, inheritedEnd: inheritedEnd,
		native: newProducers(*limits), kafka: newProducers(*limits), keys: newKeySet()}
	m.kafka.kafka = true
	return m
}

// FollowLimits is called after the limits have changed. windowsMax is Limits.Windows with full memory.
func (m *Machine) FollowLimits(windowsMax int) {
	m.native.limits = *m.limits

	// Kafka's producers spread their records over all partitions, so they need many windows, with few batches in each.
	m.kafka.limits = apply.Limits{Windows: min(2*m.limits.Windows, windowsMax), Batches: m.limits.Batches / 4}
}

// Expire forgets the producers and idempotency keys that are too old at the current log time.
func (m *Machine) Expire() {
	m.native.expire(m.parts.TimeMs())
	m.kafka.expire(m.parts.TimeMs())
	m.keys.expire(m.parts.ExpiryMs(m.parts.TimeMs(), IdempotencyTTL+time.Millisecond))
}

// Postpone moves the last use of every producer forward.
func (m *Machine) Postpone(byMs int64) {
	m.native.postpone(byMs)
	m.kafka.postpone(byMs)
}

// DropWindowsOn removes the windows on a deleted partition.
func (m *Machine) DropWindowsOn(id topic.PartitionID) {
	for _, ps := range []*producers{m.native, m.kafka} {
		for len(ps.byPartition[id]) > 0 {
			p := ps.byPartition[id][0]
			ps.evictWindow(p, p.windows[id])
		}
	}
}

// KeyUse returns the use of LimitIdempotencyKeys.
func (m *Machine) KeyUse() apply.Use {
	all := m.keysMax()
	return m.keys.batches.Use(apply.LimitIdempotencyKeys, all, apply.IdentityLimit(all))
}
