package producerstate

import "github.com/waxwing-mq/waxwing/internal/prefetch"

// PrefetchBatches is how many batches are prefetched together.
const PrefetchBatches = 64

// prefetch loads the windows and partitions of some batches into the processor's cache. p may be nil.
func (p *producer) prefetch(batches []PublishBatch) {
	var windows [PrefetchBatches]*window
	for i := range batches {
		windows[i] = p.window(batches[i].Partition)
	}
	for _, w := range windows {
		if w != nil {
			// The sum has no meaning. It only reads fields in different parts of the two structs.
			prefetch.Word(uint64(w.part.ID()) + uint64(w.part.Next()) + uint64(w.index) + uint64(w.inline[1].count))
		}
	}
}
