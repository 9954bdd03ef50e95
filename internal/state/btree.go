package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
)

// btreeWidth is the number of keys at which a node is split.
const btreeWidth = 32

// btree is a copy-on-write ordered map: its copies share their nodes. The zero value is empty.
//
// Call freeze before you copy it. The next change then copies the nodes on its path, and the other tree keeps the old
// ones. Nodes are split when they are full and removed when they are empty, but never merged. docs/decisions/0900 says
// why this is not a library.
type btree[K cmp.Ordered, V any] struct {
	root       *btreeNode[K, V]
	len        int
	generation uint64 // Nodes of this generation are not shared, and may change in place.
}

// btreeNode is a leaf, with a value for each key, or an inner node, with a child for each key. Child i holds the keys
// from keys[i] on. The first child has no lower bound, so keys[0] of an inner node is never compared.
type btreeNode[K cmp.Ordered, V any] struct {
	generation uint64
	keys       []K // shared with older generations, unless it has spare capacity
	values     []V
	children   []*btreeNode[K, V]
}

// pairKey is a key that sorts by a, then by b.
func pairKey(a, b uint64) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), a), b))
}

// freeze declares all existing nodes shared, so that they are copied before they change.
func (b *btree[K, V]) freeze() { b.generation++ }

// childFor returns the number of the child whose range has key.
func (n *btreeNode[K, V]) childFor(key K) int {
	i, found := slices.BinarySearch(n.keys[1:], key)
	if found {
		i++
	}
	return i
}

func (b *btree[K, V]) get(key K) (value V, ok bool) {
	n := b.root
	if n == nil {
		return value, false
	}

	for n.children != nil {
		n = n.children[n.childFor(key)]
	}

	if i, found := slices.BinarySearch(n.keys, key); found {
		return n.values[i], true
	}
	return value, false
}

// first returns the value of the lowest key that is at least from.
func (b *btree[K, V]) first(from K) (value V, ok bool) {
	for _, value := range b.entries(from) {
		return value, true
	}
	return value, false
}

// all yields the values in the order of their keys. It relies on keys never being negative.
func (b *btree[K, V]) all() iter.Seq[V] { return b.from(*new(K)) }

// from yields the values from a key on, in order.
func (b *btree[K, V]) from(key K) iter.Seq[V] {
	return func(yield func(V) bool) { b.root.ascend(key, func(_ K, v V) bool { return yield(v) }) }
}

// entries yields keys and values from a key on, in order. The tree must not change meanwhile.
func (b *btree[K, V]) entries(from K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { b.root.ascend(from, yield) }
}

func (n *btreeNode[K, V]) ascend(from K, yield func(K, V) bool) (more bool) {
	if n == nil {
		return true
	}

	if n.children == nil {
		i, _ := slices.BinarySearch(n.keys, from)
		for i < len(n.keys) && yield(n.keys[i], n.values[i]) {
			i++
		}
		return i == len(n.keys)
	}

	for _, child := range n.children[n.childFor(from):] {
		if !child.ascend(from, yield) {
			return false
		}
	}
	return true
}

// own returns a node that may change in place. If the node is shared, it first replaces it by a copy.
func (b *btree[K, V]) own(at **btreeNode[K, V]) *btreeNode[K, V] {
	if n := *at; n.generation != b.generation {
		// Replacing a value leaves the keys alone, so they stay shared. Clipping them makes insertKey copy them.
		*at = &btreeNode[K, V]{b.generation, slices.Clip(n.keys), cloneWithCapacity(n.values), cloneWithCapacity(n.children)}
	}
	return *at
}

// cloneWithCapacity copies a list with the capacity of a full node, so that it need not be copied again to grow.
func cloneWithCapacity[T any](list []T) []T {
	if list == nil {
		return nil
	}
	return append(make([]T, 0, btreeWidth), list...)
}

// insertKey inserts a key at index i.
func (n *btreeNode[K, V]) insertKey(i int, key K) {
	if len(n.keys) == cap(n.keys) {
		n.keys = cloneWithCapacity(n.keys)
	}
	n.keys = slices.Insert(n.keys, i, key)
}

func (b *btree[K, V]) set(key K, value V) {
	if b.root == nil {
		b.root = &btreeNode[K, V]{generation: b.generation}
	}

	if right := b.setIn(b.own(&b.root), key, value); right != nil {
		b.root = &btreeNode[K, V]{generation: b.generation, keys: []K{key, right.keys[0]},
			children: []*btreeNode[K, V]{b.root, right}}
	}
}

// append sets a key, and reports whether it is higher than all others. Restore checks the order of items with it.
func (b *btree[K, V]) append(key K, value V) bool {
	_, later := b.first(key)
	b.set(key, value)
	return !later
}

// setIn sets a key in the subtree of n. If n becomes full, it splits n and returns the new node with the upper half.
func (b *btree[K, V]) setIn(n *btreeNode[K, V], key K, value V) *btreeNode[K, V] {
	if n.children != nil {
		i := n.childFor(key)
		if right := b.setIn(b.own(&n.children[i]), key, value); right != nil {
			n.insertKey(i+1, right.keys[0])
			n.children = slices.Insert(n.children, i+1, right)
		}
	} else if i, found := slices.BinarySearch(n.keys, key); found {
		n.values[i] = value
	} else {
		n.insertKey(i, key)
		n.values = slices.Insert(n.values, i, value)
		b.len++
	}

	if len(n.keys) < btreeWidth {
		return nil
	}
	return &btreeNode[K, V]{b.generation, cutHalf(&n.keys), cutHalf(&n.values), cutHalf(&n.children)}
}

// cutHalf removes the upper half of a list and returns it.
func cutHalf[T any](list *[]T) []T {
	half := len(*list) / 2
	upper := cloneWithCapacity((*list)[half:])
	*list = slices.Delete(*list, half, len(*list))
	return upper
}

func (b *btree[K, V]) delete(key K) {
	if _, ok := b.get(key); !ok {
		return
	}

	b.len--
	if b.deleteIn(b.own(&b.root), key) {
		b.root = nil
	}
}

// deleteFunc deletes the values that drop selects.
func (b *btree[K, V]) deleteFunc(drop func(V) bool) {
	// Iterate over a frozen copy, because a tree must not change while it is iterated.
	old := *b
	b.freeze()
	for key, value := range old.entries(*new(K)) {
		if drop(value) {
			b.delete(key)
		}
	}
}

// deleteIn deletes a key, which must exist in the subtree of n, and reports whether n is empty afterwards.
func (b *btree[K, V]) deleteIn(n *btreeNode[K, V], key K) (empty bool) {
	var i int
	if n.children == nil {
		i, _ = slices.BinarySearch(n.keys, key)
		n.values = slices.Delete(n.values, i, i+1)
	} else {
		i = n.childFor(key)
		childIsEmpty := b.deleteIn(b.own(&n.children[i]), key)
		if !childIsEmpty {
			return false
		}
		n.children = slices.Delete(n.children, i, i+1)
	}

	// The keys may be shared with an older generation, so they must not change in place.
	n.keys = slices.Concat(n.keys[:i], n.keys[i+1:])
	return len(n.keys) == 0
}
