package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
)

// btreeWidth is the number of keys at which a node is split.
const btreeWidth = 32

// btree is an ordered map whose copies share their nodes. The zero value is empty.
//
// Call freeze before you copy it. A change then copies the nodes on its path once, and the copy of the tree keeps the
// old ones. Nodes are split when they are full, and removed when they are empty.
type btree[K cmp.Ordered, V any] struct {
	root       *btreeNode[K, V]
	len        int
	generation uint64 // nodes of this generation are not shared
}

// btreeNode has a value for each key if it is a leaf. Otherwise child i has the keys from keys[i] on, and keys[0] has
// no meaning.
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

func (t *btree[K, V]) freeze() { t.generation++ }

// childFor returns the number of the child whose range has key.
func (n *btreeNode[K, V]) childFor(key K) int {
	i, found := slices.BinarySearch(n.keys[1:], key)
	if found {
		i++
	}
	return i
}

func (t *btree[K, V]) get(key K) (value V, ok bool) {
	n := t.root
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

// first returns the value of the lowest key from a key on.
func (t *btree[K, V]) first(from K) (value V, ok bool) {
	for _, value := range t.entries(from) {
		return value, true
	}
	return value, false
}

// all yields the values in the order of their keys. No key is below the zero value.
func (t *btree[K, V]) all() iter.Seq[V] { return t.from(*new(K)) }

// from yields the values from a key on, in order.
func (t *btree[K, V]) from(key K) iter.Seq[V] {
	return func(yield func(V) bool) { t.root.ascend(key, func(_ K, v V) bool { return yield(v) }) }
}

// entries yields keys and values from a key on, in order. The tree must not change meanwhile.
func (t *btree[K, V]) entries(from K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.root.ascend(from, yield) }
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

// own replaces a shared node by a copy that may change.
func (t *btree[K, V]) own(at **btreeNode[K, V]) *btreeNode[K, V] {
	if n := *at; n.generation != t.generation {
		*at = &btreeNode[K, V]{t.generation, slices.Clip(n.keys), withRoom(n.values), withRoom(n.children)}
	}
	return *at
}

// withRoom copies a list of a node, so that it need not be copied again when it grows.
func withRoom[T any](list []T) []T {
	if list == nil {
		return nil
	}
	return append(make([]T, 0, btreeWidth), list...)
}

// insertKey inserts a key before number i.
func (n *btreeNode[K, V]) insertKey(i int, key K) {
	if len(n.keys) == cap(n.keys) {
		n.keys = withRoom(n.keys)
	}
	n.keys = slices.Insert(n.keys, i, key)
}

func (t *btree[K, V]) set(key K, value V) {
	if t.root == nil {
		t.root = &btreeNode[K, V]{generation: t.generation}
	}
	if right := t.setIn(t.own(&t.root), key, value); right != nil {
		t.root = &btreeNode[K, V]{generation: t.generation, keys: []K{key, right.keys[0]},
			children: []*btreeNode[K, V]{t.root, right}}
	}
}

// append sets a key, and reports whether it comes after all others.
func (t *btree[K, V]) append(key K, value V) bool {
	_, later := t.first(key)
	t.set(key, value)
	return !later
}

// setIn sets a key below n. If n becomes full, it returns a node with the upper half.
func (t *btree[K, V]) setIn(n *btreeNode[K, V], key K, value V) *btreeNode[K, V] {
	if n.children != nil {
		i := n.childFor(key)
		if right := t.setIn(t.own(&n.children[i]), key, value); right != nil {
			n.insertKey(i+1, right.keys[0])
			n.children = slices.Insert(n.children, i+1, right)
		}
	} else if i, found := slices.BinarySearch(n.keys, key); found {
		n.values[i] = value
	} else {
		n.insertKey(i, key)
		n.values = slices.Insert(n.values, i, value)
		t.len++
	}
	if len(n.keys) < btreeWidth {
		return nil
	}
	return &btreeNode[K, V]{t.generation, cutHalf(&n.keys), cutHalf(&n.values), cutHalf(&n.children)}
}

// cutHalf removes the upper half of a list and returns it.
func cutHalf[T any](list *[]T) []T {
	half := len(*list) / 2
	upper := withRoom((*list)[half:])
	*list = slices.Delete(*list, half, len(*list))
	return upper
}

func (t *btree[K, V]) delete(key K) {
	if _, ok := t.get(key); !ok {
		return
	}
	t.len--
	if t.deleteIn(t.own(&t.root), key) {
		t.root = nil
	}
}

// deleteFunc deletes the values that drop selects.
func (t *btree[K, V]) deleteFunc(drop func(V) bool) {
	old := *t
	t.freeze()
	for key, value := range old.entries(*new(K)) {
		if drop(value) {
			t.delete(key)
		}
	}
}

// deleteIn deletes a key that is below n, and reports whether n is empty then.
func (t *btree[K, V]) deleteIn(n *btreeNode[K, V], key K) (empty bool) {
	var i int
	if n.children == nil {
		i, _ = slices.BinarySearch(n.keys, key)
		n.values = slices.Delete(n.values, i, i+1)
	} else if i = n.childFor(key); t.deleteIn(t.own(&n.children[i]), key) {
		n.children = slices.Delete(n.children, i, i+1)
	} else {
		return false
	}
	n.keys = slices.Concat(n.keys[:i], n.keys[i+1:])
	return len(n.keys) == 0
}
