package storage

import (
	"maps"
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
