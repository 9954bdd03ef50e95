package storage

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const partsPerPage = 256

// partitionTable finds partitions by ID. IDs are consecutive, so it keeps them in pages: a lookup then costs about one
// cache miss, instead of several in a large map. It is safe for concurrent use.
type partitionTable struct {
	pages  atomic.Pointer[partPages] // replaced, never changed
	adding sync.Mutex
}

type partPages map[topic.PartitionID]*[partsPerPage]atomic.Pointer[partition] // by ID / partsPerPage

func (t *partitionTable) load() partPages {
	if pages := t.pages.Load(); pages != nil {
		return *pages
	}
	return nil
}

// get returns a partition, or nil.
func (t *partitionTable) get(id topic.PartitionID) *partition {
	if page := t.load()[id/partsPerPage]; page != nil {
		return page[id%partsPerPage].Load()
	}
	return nil
}

// low returns the first readable offset of a partition, or math.MaxInt64 if it was dropped. An unknown partition counts
// as dropped: its topic was deleted before the last checkpoint.
func (t *partitionTable) low(id topic.PartitionID) topic.Offset {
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
func (t *partitionTable) lowIn(e Extent) topic.Offset {
	return min(max(t.low(e.Partition), e.Base), e.Next)
}

// slot returns the table's entry for a partition, and adds a page if necessary.
func (t *partitionTable) slot(id topic.PartitionID) *atomic.Pointer[partition] {
	t.adding.Lock()
	defer t.adding.Unlock()

	// Readers take no lock, so the map is copied instead of changed.
	if t.load()[id/partsPerPage] == nil {
		pages := partPages{id / partsPerPage: {}}
		maps.Copy(pages, t.load())
		t.pages.Store(&pages)
	}
	return &t.load()[id/partsPerPage][id%partsPerPage]
}

// all yields every partition, in no order.
func (t *partitionTable) all(yield func(*partition) bool) {
	for _, page := range t.load() {
		for i := range page {
			if p := page[i].Load(); p != nil && !yield(p) {
				return
			}
		}
	}
}
