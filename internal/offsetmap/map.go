package offsetmap

import (
	"iter"
	"unsafe"
)

// blockRecords is how many consecutive offsets share a block. It must be a power of two, and block.present needs a bit
// for each.
const blockRecords = 16

// Key identifies a record.
type Key struct {
	ID     uint64 // the partition's ID
	Offset int64
}

// Map holds a value for each of some records. The zero value is empty. It is not safe for concurrent use.
type Map[T any] struct {
	blocks map[Key]*block[T] // indexed by the key of the block's first offset
	count  int

	// The block that was used last, which saves the map lookup for consecutive offsets.
	lastKey Key
	last    *block[T]
}

type block[T any] struct {
	present uint16 // bit i is set if values[i] is in use
	values  [blockRecords]T
}

// split returns the key of a record's block, and the record's index in that block.
func split(id uint64, offset int64) (Key, int) {
	return Key{id, offset &^ (blockRecords - 1)}, int(offset & (blockRecords - 1))
}

func (m *Map[T]) block(key Key) *block[T] {
	if m.last == nil || m.lastKey != key {
		b := m.blocks[key]
		if b == nil {
			return nil
		}
		m.lastKey, m.last = key, b
	}
	return m.last
}

// Get returns the value of a record, or nil if it has none. The pointer is valid until the record is deleted.
func (m *Map[T]) Get(id uint64, offset int64) *T {
	key, i := split(id, offset)
	b := m.block(key)
	if b == nil || b.present>>i&1 == 0 {
		return nil
	}
	return &b.values[i]
}

// Set sets the value of a record, and reports whether the record is new to the map.
func (m *Map[T]) Set(id uint64, offset int64, v T) (added bool) {
	key, i := split(id, offset)
	b := m.block(key)
	if b == nil {
		b = new(block[T])
		if m.blocks == nil {
			m.blocks = map[Key]*block[T]{}
		}
		m.blocks[key] = b
		m.lastKey = key
		m.last = b
	}

	added = b.present>>i&1 == 0
	if added {
		b.present |= 1 << i
		m.count++
	}

	b.values[i] = v
	return added
}

// Delete removes the value of a record, if it has one.
func (m *Map[T]) Delete(id uint64, offset int64) {
	key, i := split(id, offset)
	b := m.block(key)
	if b == nil || b.present>>i&1 == 0 {
		return
	}

	b.values[i] = *new(T) // the block must not keep the value alive
	m.count--
	b.present &^= 1 << i
	if b.present == 0 {
		delete(m.blocks, key)
		m.last = nil
	}
}

// Len is the number of values.
func (m *Map[T]) Len() int { return m.count }

// Bytes estimates the memory in use, with 64 bytes for each block's map entry. It is largest if no two records are
// neighbours.
func (m *Map[T]) Bytes() int { return len(m.blocks) * (int(unsafe.Sizeof(*m.last)) + 64) }

// All yields the values in any order. They may be deleted during the iteration.
func (m *Map[T]) All() iter.Seq2[Key, *T] {
	return func(yield func(Key, *T) bool) {
		for key, b := range m.blocks {
			for i := range b.values {
				if b.present>>i&1 == 1 && !yield(Key{key.ID, key.Offset + int64(i)}, &b.values[i]) {
					return
				}
			}
		}
	}
}
