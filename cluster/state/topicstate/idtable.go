package topicstate

import "github.com/waxwing-mq/waxwing/internal/btree"

const idsPerPage = 256

// idTable is a copy-on-write map from ids to values, kept in pages of adjacent ids. The tree of pages is small, so a
// lookup has at most one likely cache miss, and pages are cheap to copy. As with a btree, the zero value is empty; call
// freeze before you copy it.
type idTable[K ~uint64, V comparable] struct {
	pages btree.Tree[K, idPage[V]] // by id / idsPerPage
}

type idPage[V any] struct {
	generation uint64 // as in btree
	values     *[idsPerPage]V
}

func (t *idTable[K, V]) freeze() { btree.Freeze(&t.pages) }

// get returns the value of an id, or the zero value.
func (t *idTable[K, V]) get(id K) (value V) {
	if page, ok := btree.Get(&t.pages, id/idsPerPage); ok {
		return page.values[id%idsPerPage]
	}
	return value
}

// setByID sets the value of an id; the zero value removes it. As a method it would slow the build; see package btree.
func setByID[K ~uint64, V comparable](t *idTable[K, V], id K, value V) {
	// A page of an older generation is shared with a view, and must be copied first.
	page, ok := btree.Get(&t.pages, id/idsPerPage)
	if !ok || page.generation != btree.Generation(&t.pages) {
		if ok {
			page.values = new(*page.values)
		} else {
			page.values = new([idsPerPage]V)
		}
		page.generation = btree.Generation(&t.pages)
		btree.Set(&t.pages, id/idsPerPage, page)
	}

	page.values[id%idsPerPage] = value
	if value == *new(V) && *page.values == [idsPerPage]V{} {
		btree.Delete(&t.pages, id/idsPerPage)
	}
}
