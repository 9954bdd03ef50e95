package state

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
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

// KafkaShare says how a batch of a Kafka producer relates to the half of LimitKafkaProducers that its identity may use.
type KafkaShare struct {
	Needs int // how much the batch would add; 0 if its producer has a window in the partition
	Used  int // what the identity has written recently; it is counted only if Needs is above 0
	Max   int
}

// KafkaShareOf looks a batch up, at the log time nowMs. Any goroutine may call it, but it waits for Apply.
func (m *Machine) KafkaShareOf(who string, producer [16]byte, id topic.PartitionID, nowMs int64) KafkaShare {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.fitLimits()
	ps := m.producers.setOf(producer)
	p := ps.byKey[producerKey{who, producer}]
	share := KafkaShare{Max: identityLimit(ps.limits.Windows)}
	if !ps.kafka || p.window(id) != nil {
		return share
	}

	share.Needs = 1
	if p == nil {
		share.Needs++
	}
	if owner := ps.owners[who]; owner != nil {
		share.Used = owner.recent.since(m.next.ExpiryMs(nowMs, kafkaWindowKept))
	}

	return share
}

// KafkaRoom returns how much every identity can still add to its KafkaShare, at least. It waits for nothing, so most
// batches need no KafkaShareOf.
func (m *Machine) KafkaRoom() int { return int(m.kafkaRoom.Load()) }

func (ps *producers) leastRoom() int {
	_, windows := ps.windows.largest()
	_, producers := ps.counts.largest()
	return identityLimit(ps.limits.Windows) - windows - producers
}

// kafkaUse returns the use of LimitKafkaProducers at the log time nowMs.
func (m *Machine) kafkaUse(nowMs int64) Use {
	ps := m.producers.kafka
	use := Use{Limit: LimitKafkaProducers, Max: ps.limits.Windows, MaxEach: identityLimit(ps.limits.Windows)}

	keptFromMs := m.next.ExpiryMs(nowMs, kafkaWindowKept)
	for _, owner := range ps.owners {
		used := owner.recent.since(keptFromMs)
		use.All += used
		use.Most = max(use.Most, used)
	}

	return use
}
