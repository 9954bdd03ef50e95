package storage

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const partsPerPage = 256

// partTable finds partitions by ID. IDs are consecutive, so it keeps them in pages: a lookup then reads one word that
// may not be in the processor's cache, instead of a path through a large map. It is safe for concurrent use.
type partTable struct {
	pages  atomic.Pointer[partPages] // replaced, never changed
	adding sync.Mutex
}

type partPages map[topic.PartitionID]*[partsPerPage]atomic.Pointer[part] // by ID / partsPerPage

func (t *partTable) load() partPages {
	if pages := t.pages.Load(); pages != nil {
		return *pages
	}
	return nil
}

// get returns a partition, or nil.
func (t *partTable) get(id topic.PartitionID) *part {
	if page := t.load()[id/partsPerPage]; page != nil {
		return page[id%partsPerPage].Load()
	}
	return nil
}

// low returns the first readable offset of a partition. One that is not here has none: its topic was deleted before the
// last checkpoint.
func (t *partTable) low(id topic.PartitionID) topic.Offset {
	p := t.get(id)
	if p == nil {
		return math.MaxInt64
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dropped {
		return math.MaxInt64
	}
	return p.low
}

// lowIn returns the first readable offset of an extent, or its end.
func (t *partTable) lowIn(e Extent) topic.Offset { return min(max(t.low(e.Partition), e.Base), e.Next) }

// slot returns the place of a partition.
func (t *partTable) slot(id topic.PartitionID) *atomic.Pointer[part] {
	t.adding.Lock()
	defer t.adding.Unlock()
	if t.load()[id/partsPerPage] == nil {
		pages := partPages{id / partsPerPage: {}}
		maps.Copy(pages, t.load())
		t.pages.Store(&pages)
	}
	return &t.load()[id/partsPerPage][id%partsPerPage]
}

// all yields every partition, in no order.
func (t *partTable) all(yield func(*part) bool) {
	for _, page := range t.load() {
		for i := range page {
			if p := page[i].Load(); p != nil && !yield(p) {
				return
			}
		}
	}
}
