package btree

import (
	"cmp"
	"iter"
	"slices"
)

// width is the number of keys at which a node is split.
const width = 32

// Tree is a copy-on-write ordered map: its copies share their nodes. The zero value is empty.
//
// Call Freeze before you copy it. The next change then copies the nodes on its path, and the other tree keeps the old
// ones. Nodes are split when they are full and removed when they are empty, but never merged. docs/internals/design.md
// says why this is not a library.
type Tree[K cmp.Ordered, V any] struct {
	root       *node[K, V]
	len        int
	generation uint64 // Nodes of this generation are not shared, and may change in place.
}

// node is a leaf, with a value for each key, or an inner node, with a child for each key. Child i holds the keys
// from keys[i] on. The first child has no lower bound, so keys[0] of an inner node is never compared.
type node[K cmp.Ordered, V any] struct {
	generation uint64
	keys       []K // shared with older generations, unless it has spare capacity
	values     []V
	children   []*node[K, V]
}

// Freeze declares all existing nodes shared, so that they are copied before they change.
func Freeze[K cmp.Ordered, V any](t *Tree[K, V]) { t.generation++ }

// Unchanged reports in O(1) whether nothing was set or deleted between two frozen copies of a tree. It cannot
// tell for an empty tree, and returns false.
func Unchanged[K cmp.Ordered, V any](a, b *Tree[K, V]) bool { return a.root != nil && a.root == b.root }

// childFor returns the number of the child whose range has key.
func childFor[K cmp.Ordered, V any](n *node[K, V], key K) int {
	i, found := slices.BinarySearch(n.keys[1:], key)
	if found {
		i++
	}
	return i
}

// Len returns the number of keys.
func Len[K cmp.Ordered, V any](t *Tree[K, V]) int { return t.len }

// Generation returns how often the tree was frozen. Values that are themselves copied on write compare it.
func Generation[K cmp.Ordered, V any](t *Tree[K, V]) uint64 { return t.generation }

// Get returns the value of a key.
func Get[K cmp.Ordered, V any](t *Tree[K, V], key K) (value V, ok bool) {
	n := t.root
	if n == nil {
		return value, false
	}

	for n.children != nil {
		n = n.children[childFor(n, key)]
	}

	if i, found := slices.BinarySearch(n.keys, key); found {
		return n.values[i], true
	}
	return value, false
}

// First returns the value of the lowest key that is at least from.
func First[K cmp.Ordered, V any](t *Tree[K, V], from K) (value V, ok bool) {
	for _, value := range Entries(t, from) {
		return value, true
	}
	return value, false
}

// All yields the values in the order of their keys. It relies on keys never being negative.
func All[K cmp.Ordered, V any](t *Tree[K, V]) iter.Seq[V] { return From(t, *new(K)) }

// From yields the values from a key on, in order.
func From[K cmp.Ordered, V any](t *Tree[K, V], key K) iter.Seq[V] {
	return func(yield func(V) bool) { ascend(t.root, key, func(_ K, v V) bool { return yield(v) }) }
}

// Entries yields keys and values from a key on, in order. The tree must not change meanwhile.
func Entries[K cmp.Ordered, V any](t *Tree[K, V], from K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { ascend(t.root, from, yield) }
}

func ascend[K cmp.Ordered, V any](n *node[K, V], from K, yield func(K, V) bool) (more bool) {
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

	for _, child := range n.children[childFor(n, from):] {
		if !ascend(child, from, yield) {
			return false
		}
	}
	return true
}

// Except yields the values that a has, and that b lacks under the same key. It skips the nodes that the trees share, so
// between two copies of a tree it costs by what has changed.
func Except[K cmp.Ordered, V comparable](a, b *Tree[K, V]) iter.Seq[V] {
	return func(yield func(V) bool) { exceptIn(a.root, b, yield) }
}

func exceptIn[K cmp.Ordered, V comparable](n *node[K, V], other *Tree[K, V], yield func(V) bool) (more bool) {
	if n == nil || hasNode(other, n) {
		return true
	}

	for _, child := range n.children {
		if !exceptIn(child, other, yield) {
			return false
		}
	}

	for i, value := range n.values {
		same, ok := Get(other, n.keys[i])
		if (!ok || same != value) && !yield(value) {
			return false
		}
	}
	return true
}

// hasNode reports whether n is a node of t. If so, it lies on the path to each of its keys.
func hasNode[K cmp.Ordered, V any](t *Tree[K, V], n *node[K, V]) bool {
	leaf := n
	for leaf.children != nil {
		leaf = leaf.children[0]
	}

	at := t.root
	for at != nil && at != n && at.children != nil {
		at = at.children[childFor(at, leaf.keys[0])]
	}
	return at == n
}

// own returns a node that may change in place. If the node is shared, it first replaces it by a copy.
func own[K cmp.Ordered, V any](t *Tree[K, V], at **node[K, V]) *node[K, V] {
	if n := *at; n.generation != t.generation {
		// Replacing a value leaves the keys alone, so they stay shared. Clipping them makes insertKey copy them.
		*at = &node[K, V]{t.generation, slices.Clip(n.keys), cloneWithCapacity(n.values), cloneWithCapacity(n.children)}
	}
	return *at
}

// cloneWithCapacity copies a list with the capacity of a full node, so that it need not be copied again to grow.
func cloneWithCapacity[T any](list []T) []T {
	if list == nil {
		return nil
	}
	return append(make([]T, 0, width), list...)
}

// insertKey inserts a key at index i.
func insertKey[K cmp.Ordered, V any](n *node[K, V], i int, key K) {
	if len(n.keys) == cap(n.keys) {
		n.keys = cloneWithCapacity(n.keys)
	}
	n.keys = slices.Insert(n.keys, i, key)
}

// Set adds a key, or replaces its value.
func Set[K cmp.Ordered, V any](t *Tree[K, V], key K, value V) {
	if t.root == nil {
		t.root = &node[K, V]{generation: t.generation}
	}

	if right := setIn(t, own(t, &t.root), key, value); right != nil {
		t.root = &node[K, V]{generation: t.generation, keys: []K{key, right.keys[0]},
			children: []*node[K, V]{t.root, right}}
	}
}

// Append sets a key, and reports whether it is higher than all others.
func Append[K cmp.Ordered, V any](t *Tree[K, V], key K, value V) bool {
	_, later := First(t, key)
	Set(t, key, value)
	return !later
}

// setIn sets a key in the subtree of n. If n becomes full, it splits n and returns the new node with the upper half.
func setIn[K cmp.Ordered, V any](t *Tree[K, V], n *node[K, V], key K, value V) *node[K, V] {
	if n.children != nil {
		i := childFor(n, key)
		if right := setIn(t, own(t, &n.children[i]), key, value); right != nil {
			insertKey(n, i+1, right.keys[0])
			n.children = slices.Insert(n.children, i+1, right)
		}
	} else if i, found := slices.BinarySearch(n.keys, key); found {
		n.values[i] = value
	} else {
		insertKey(n, i, key)
		n.values = slices.Insert(n.values, i, value)
		t.len++
	}

	if len(n.keys) < width {
		return nil
	}
	return &node[K, V]{t.generation, cutHalf(&n.keys), cutHalf(&n.values), cutHalf(&n.children)}
}

// cutHalf removes the upper half of a list and returns it.
func cutHalf[T any](list *[]T) []T {
	half := len(*list) / 2
	upper := cloneWithCapacity((*list)[half:])
	*list = slices.Delete(*list, half, len(*list))
	return upper
}

// Delete removes a key, if it exists.
func Delete[K cmp.Ordered, V any](t *Tree[K, V], key K) {
	if _, ok := Get(t, key); !ok {
		return
	}

	t.len--
	if deleteIn(t, own(t, &t.root), key) {
		t.root = nil
	}
}

// deleteIn deletes a key, which must exist in the subtree of n, and reports whether n is empty afterwards.
func deleteIn[K cmp.Ordered, V any](t *Tree[K, V], n *node[K, V], key K) (empty bool) {
	var i int
	if n.children == nil {
		i, _ = slices.BinarySearch(n.keys, key)
		n.values = slices.Delete(n.values, i, i+1)
	} else {
		i = childFor(n, key)
		childIsEmpty := deleteIn(t, own(t, &n.children[i]), key)
		if !childIsEmpty {
			return false
		}
		n.children = slices.Delete(n.children, i, i+1)
	}

	// The keys may be shared with an older generation, so they must not change in place.
	n.keys = slices.Concat(n.keys[:i], n.keys[i+1:])
	return len(n.keys) == 0
}

// DeleteFunc deletes the values that drop selects. Like All, it relies on keys never being negative.
func DeleteFunc[K cmp.Ordered, V any](t *Tree[K, V], drop func(V) bool) {
	n := t.root
	if n == nil {
		return
	}

	for n.children != nil {
		n = n.children[len(n.children)-1]
	}
	highest := n.keys[len(n.keys)-1]

	DeleteBetween(t, *new(K), highest, func(_ K, value V) bool { return drop(value) })
}

// DeleteBetween deletes the entries that drop selects among the keys from first to last, both included. It calls drop
// in the order of the keys, and drop must not change the tree. It looks no key up, so it is much faster than a Delete
// for each.
func DeleteBetween[K cmp.Ordered, V any](t *Tree[K, V], first, last K, drop func(K, V) bool) {
	if t.root != nil {
		t.root = without(t, t.root, first, last, drop)
	}
}

// without is DeleteBetween for the subtree of n, which it leaves unchanged. It returns n if nothing is deleted, nil if
// nothing is left, and otherwise a new node.
func without[K cmp.Ordered, V any](t *Tree[K, V], n *node[K, V], first, last K, drop func(K, V) bool) *node[K, V] {
	if n.children == nil {
		return leafWithout(t, n, first, last, drop)
	}

	children := append(make([]*node[K, V], 0, width), n.children...)
	for i, end := childFor(n, first), childFor(n, last); i <= end; i++ {
		children[i] = without(t, children[i], first, last, drop)
	}
	if slices.Equal(children, n.children) {
		return n
	}

	keys := make([]K, 0, width)
	for i, child := range children {
		if child != nil {
			keys = append(keys, n.keys[i])
		}
	}
	if len(keys) == 0 {
		return nil
	}

	children = slices.DeleteFunc(children, func(child *node[K, V]) bool { return child == nil })
	return &node[K, V]{generation: t.generation, keys: keys, children: cloneWithCapacity(children)}
}

// leafWithout is without for a leaf.
func leafWithout[K cmp.Ordered, V any](t *Tree[K, V], n *node[K, V], first, last K, drop func(K, V) bool) *node[K, V] {
	// Comparing a string reads memory elsewhere, so only the keys at the ends are compared if they are in the range.
	begin, end := 0, len(n.keys)
	for begin < end && n.keys[begin] < first {
		begin++
	}
	for begin < end && n.keys[end-1] > last {
		end--
	}

	// The remaining entries are collected on the stack, so that an unchanged or emptied leaf allocates nothing.
	keys := make([]K, 0, width)
	values := make([]V, 0, width)
	for i, key := range n.keys {
		if i < begin || i >= end || !drop(key, n.values[i]) {
			keys = append(keys, key)
			values = append(values, n.values[i])
		}
	}

	t.len -= len(n.keys) - len(keys)
	switch len(keys) {
	case len(n.keys):
		return n
	case 0:
		return nil
	}

	rest := &node[K, V]{generation: t.generation}
	rest.keys = append(rest.keys, keys...)
	rest.values = append(rest.values, values...)
	return rest
}
