package state

import "github.com/waxwing-mq/waxwing/internal/prefetch"

// prefetchBatches is how many batches are prefetched together.
const prefetchBatches = 64

// prefetch loads the partitions and windows of some batches into the processor's cache. p may be nil.
func (m *Machine) prefetch(p *producer, batches []PublishBatch) {
	var parts [prefetchBatches]*partition
	var windows [prefetchBatches]*window
	for i := range batches {
		parts[i] = m.parts[batches[i].Partition]
	}
	for i := range batches {
		windows[i] = p.window(parts[i])
	}
	for i, w := range windows {
		if w != nil {
			prefetch.Word(uint64(parts[i].id) + uint64(parts[i].next) + w.next + uint64(w.few[1].count))
		}
	}
}
