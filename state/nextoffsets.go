package state

import "github.com/waxwing-mq/waxwing/topic"

const offsetsPerPage = 64

// nextOffsets holds the next offset of each partition. Nothing else changes with every publish, so they are kept apart,
// in pages of adjacent ids that are cheap to copy.
type nextOffsets struct {
	pages btree[topic.PartitionID, *offsetPage] // by id / offsetsPerPage
}

type offsetPage struct {
	generation uint64 // as in btree
	next       [offsetsPerPage]topic.Offset
}

func (o *nextOffsets) get(id topic.PartitionID) topic.Offset {
	if page, ok := o.pages.get(id / offsetsPerPage); ok {
		return page.next[id%offsetsPerPage]
	}
	return 0
}

// set sets the next offset of a partition; 0 forgets it.
func (o *nextOffsets) set(id topic.PartitionID, next topic.Offset) {
	page, ok := o.pages.get(id / offsetsPerPage)
	if !ok || page.generation != o.pages.generation {
		own := &offsetPage{generation: o.pages.generation}
		if ok {
			own.next = page.next
		}
		page = own
		o.pages.set(id/offsetsPerPage, page)
	}
	page.next[id%offsetsPerPage] = next
	if next == 0 && page.next == [offsetsPerPage]topic.Offset{} {
		o.pages.delete(id / offsetsPerPage)
	}
}
