package producerstate

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// The machine lets one identity fill the set of Kafka's producers, and its rules cannot change within a cluster
// version. So it only counts what each identity uses, and brokers refuse before they propose. No result depends on
// these counts.

// periodMs is the precision with which recentCounts knows times.
const periodMs = int64(10 * time.Second / time.Millisecond)

// recentCounts counts windows and producers by the period of their last write. Those older than kafkaWindowKept stay
// until their room is needed, so a total would refuse an identity for what it wrote hours ago.
type recentCounts map[int64]int

func (c recentCounts) add(writtenMs int64, n int) {
	period := writtenMs / periodMs
	c[period] += n
	if c[period] == 0 {
		delete(c, period)
	}
}

// move counts a write of something that was last written at beforeMs.
func (c recentCounts) move(beforeMs, nowMs int64) {
	if beforeMs/periodMs != nowMs/periodMs {
		c.add(beforeMs, -1)
		c.add(nowMs, 1)
	}
}

func (c recentCounts) since(ms int64) (count int) {
	for period, n := range c {
		if period >= ms/periodMs {
			count += n
		}
	}
	return count
}

// writtenMs returns the log time of the last batch, or 0 if there is none.
func (w *window) writtenMs() int64 {
	if len(w.batches) == 0 {
		return 0
	}
	return w.batches[len(w.batches)-1].timeMs
}

// countWrite counts that a window of the producer, which was last written at beforeMs, is written at nowMs.
func (p *producer) countWrite(beforeMs, nowMs int64) {
	p.owner.recent.move(beforeMs, nowMs)
	p.owner.recent.move(p.writtenMs, max(p.writtenMs, nowMs))
	p.writtenMs = max(p.writtenMs, nowMs)
}

// isRecent reports whether recentCounts.since(fromMs) counts something that was last written at writtenMs.
func isRecent(writtenMs, fromMs int64) bool { return writtenMs/periodMs >= fromMs/periodMs }

// KafkaShare says how a batch of a Kafka producer relates to the half of LimitKafkaProducers that its identity may use.
type KafkaShare struct {
	Needs int // how much the batch would add; 0 for a repeat, or if its window was written recently
	Used  int // what the identity has written recently; it is counted only if Needs is above 0
	Max   int
}

// KafkaShareOf looks the batch of a Produce up, at the log time nowMs.
func (m *Machine) KafkaShareOf(c *Publish, nowMs int64) KafkaShare {
	ps := m.setOf(c.Producer)
	share := KafkaShare{Max: apply.IdentityLimit(ps.limits.Windows)}
	if !ps.kafka {
		return share
	}

	whole := c.Whole()
	p := ps.byKey[producerKey{c.Principal, c.Producer}]
	w := p.window(whole.Partition)
	keptFromMs := m.parts.ExpiryMs(nowMs, kafkaWindowKept)

	// A repeat writes nothing. It must get its answer at once, because an old window may be evicted while it waits.
	if w != nil && (isRecent(w.writtenMs(), keptFromMs) || w.isRepeat(whole)) {
		return share
	}

	// An old window or producer counts like a new one, because the write keeps it from being evicted.
	share.Needs = 1
	if p == nil || !isRecent(p.writtenMs, keptFromMs) {
		share.Needs++
	}
	if owner := ps.owners[c.Principal]; owner != nil {
		share.Used = owner.recent.since(keptFromMs)
	}

	return share
}

// IsRepeat reports whether the window remembers a batch of a Kafka producer.
func (w *window) isRepeat(b PublishBatch) bool {
	_, found := w.find(w.unwrap(&b), b.Info.Count)
	return found && b.Epoch == w.epoch
}

// KafkaRoom returns how much every identity can still add to its KafkaShare, at least.
func (m *Machine) KafkaRoom() int {
	_, windows := m.kafka.windows.Largest()
	_, producers := m.kafka.counts.Largest()
	return apply.IdentityLimit(m.kafka.limits.Windows) - windows - producers
}

// KafkaUse returns the use of LimitKafkaProducers at the log time nowMs.
func (m *Machine) KafkaUse(nowMs int64) apply.Use {
	ps := m.kafka
	use := apply.Use{Limit: apply.LimitKafkaProducers, Max: ps.limits.Windows,
		MaxEach: apply.IdentityLimit(ps.limits.Windows)}

	keptFromMs := m.parts.ExpiryMs(nowMs, kafkaWindowKept)
	for _, owner := range ps.owners {
		used := owner.recent.since(keptFromMs)
		use.All += used
		use.Most = max(use.Most, used)
	}

	return use
}
