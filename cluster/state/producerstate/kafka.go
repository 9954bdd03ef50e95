package producerstate

import (
	"bytes"
	"cmp"
	"container/heap"
	"maps"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
)

const (
	// kafkaWindowKept is how long a window is safe from eviction. By default, librdkafka repeats a batch for that long,
	// and Java for two minutes.
	kafkaWindowKept = 5 * time.Minute

	// kafkaBatchesInFlight is how many batches a client may have to repeat in one partition.
	kafkaBatchesInFlight = 5
)

// setOf returns the set that a producer belongs in.
func (m *Machine) setOf(id [16]byte) *producers {
	prefix := string(id[:8]) // See KafkaProducer.
	if m.parts.Has(feature.KafkaProducers) && (prefix == "kafka\x00\x00\x00" || prefix == "kafkatxn") {
		return m.kafka
	}
	return m.native
}

// SeparateKafkaProducers moves producers to their own set, once the cluster version asks for that.
func (m *Machine) SeparateKafkaProducers() {
	root := &m.native.root
	for next := root.oldest(ofAll); next != root; {
		p := next
		next = p.links[ofAll].newer
		if !m.setOf(p.key.id).kafka {
			continue
		}

		windows := maps.Clone(p.windows)
		m.native.forget(p)
		if len(windows) == 0 {
			continue
		}

		moved := m.kafka.link(p.key)
		moved.usedMs = p.usedMs
		for _, w := range windows {
			m.kafka.linkWindow(moved, w.part, w)
		}
	}
}

// admitWindow reports whether an identity may have another window in the set of Kafka's producers. To make room, it
// evicts windows that were last written before keptFromMs. A producer takes about as much memory as a window, and
// counts as one.
func (ps *producers) admitWindow(who string, keptFromMs int64) bool {
	for ps.windows.Total()+ps.counts.Total() >= ps.limits.Windows {
		oldest, ok := ps.byAge.oldest()
		if !ok || oldest.writtenMs >= keptFromMs {
			return ps.windows.Of(who)+ps.counts.Of(who) < max(ps.limits.Windows/len(ps.owners), 1)
		}

		ps.evictWindow(oldest.producer, oldest.window)
	}

	return true
}

// agedWindow is an element of oldestFirst.
type agedWindow struct {
	producer  *producer
	window    *window
	writtenMs int64 // The window may have been written again since.
}

// oldestFirst is a heap of windows. A write does not update it, so that publishing stays cheap.
type oldestFirst []agedWindow

// oldest returns the window whose last write is the oldest. Times only rise, so the top is right once its own time is
// up to date. The result thus depends only on the windows, and is the same after a restore.
func (h *oldestFirst) oldest() (_ agedWindow, ok bool) {
	for len(*h) > 0 {
		top := &(*h)[0]
		if top.writtenMs == top.window.writtenMs() {
			return *top, true
		}

		top.writtenMs = top.window.writtenMs()
		heap.Fix(h, 0)
	}

	return agedWindow{}, false
}

func (h oldestFirst) Len() int { return len(h) }

func (h oldestFirst) Less(i, j int) bool {
	a, b := &h[i], &h[j]
	if a.writtenMs != b.writtenMs {
		return a.writtenMs < b.writtenMs
	}

	return cmp.Or(
		cmp.Compare(a.window.part.ID(), b.window.part.ID()),
		bytes.Compare(a.producer.key.id[:], b.producer.key.id[:]),
		cmp.Compare(a.producer.key.principal, b.producer.key.principal)) < 0
}

func (h oldestFirst) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].window.ageIndex = i
	h[j].window.ageIndex = j
}

func (h *oldestFirst) Push(x any) {
	added := x.(agedWindow)
	added.window.ageIndex = len(*h)
	*h = append(*h, added)
}

func (h *oldestFirst) Pop() any {
	last := len(*h) - 1
	(*h)[last] = agedWindow{}
	*h = (*h)[:last]
	return nil
}
