package offsetmap

import (
	"iter"
	"unsafe"
)

// blockRecords is a power of two, and the bits of block.there.
const blockRecords = 16

// Place identifies a record.
type Place struct {
	ID     uint64 // of the partition
	Offset int64
}

// Rows has the values. The zero value is empty. It is for one goroutine at a time.
type Rows[T any] struct {
	blocks map[Place]*block[T] // by the first place of each
	count  int

	// The block that was used last.
	at   Place
	last *block[T]
}

type block[T any] struct {
	there  uint16 // bits of the offsets that have a value
	values [blockRecords]T
}

// split is the first place of a block, and the number of a record in it.
func split(id uint64, offset int64) (Place, int) {
	return Place{id, offset &^ (blockRecords - 1)}, int(offset & (blockRecords - 1))
}

func (r *Rows[T]) block(at Place) *block[T] {
	if r.last == nil || r.at != at {
		b := r.blocks[at]
		if b == nil {
			return nil
		}
		r.at, r.last = at, b
	}
	return r.last
}

// Get finds the value of a record; nil = it has none. The pointer is good until the record is deleted.
func (r *Rows[T]) Get(id uint64, offset int64) *T {
	at, i := split(id, offset)
	b := r.block(at)
	if b == nil || b.there>>i&1 == 0 {
		return nil
	}
	return &b.values[i]
}

// Set gives a record a value, and says whether it had none.
func (r *Rows[T]) Set(id uint64, offset int64, v T) (fresh bool) {
	at, i := split(id, offset)
	b := r.block(at)
	if b == nil {
		b = new(block[T])
		if r.blocks == nil {
			r.blocks = map[Place]*block[T]{}
		}
		r.blocks[at], r.at, r.last = b, at, b
	}

	if fresh = b.there>>i&1 == 0; fresh {
		b.there |= 1 << i
		r.count++
	}

	b.values[i] = v
	return fresh
}

// Delete removes the value of a record, if it has one.
func (r *Rows[T]) Delete(id uint64, offset int64) {
	at, i := split(id, offset)
	b := r.block(at)
	if b == nil || b.there>>i&1 == 0 {
		return
	}

	b.values[i] = *new(T)
	r.count--
	b.there &^= 1 << i
	if b.there == 0 {
		delete(r.blocks, at)
		r.last = nil
	}
}

// Len is the number of values.
func (r *Rows[T]) Len() int { return r.count }

// Bytes estimates the memory. It is largest if no two records are neighbours.
func (r *Rows[T]) Bytes() int { return len(r.blocks) * (int(unsafe.Sizeof(*r.last)) + 64) }

// All yields the values in any order. They may be deleted during the iteration.
func (r *Rows[T]) All() iter.Seq2[Place, *T] {
	return func(yield func(Place, *T) bool) {
		for at, b := range r.blocks {
			for i := range b.values {
				if b.there>>i&1 == 1 && !yield(Place{at.ID, at.Offset + int64(i)}, &b.values[i]) {
					return
				}
			}
		}
	}
}
