package state

import (
	"iter"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// ascend yields the values of a tree from a key on, in order.
func ascend[T any](tree *iradix.Tree[T], from []byte) iter.Seq[T] {
	return func(yield func(T) bool) {
		it := tree.Root().Iterator()
		it.SeekLowerBound(from)
		for _, value, ok := it.Next(); ok && yield(value); _, value, ok = it.Next() {
		}
	}
}

// appendTo inserts a value, and reports whether its key comes after all others.
func appendTo[T any](tree **iradix.Tree[T], key []byte, value T) bool {
	last, _, _ := (*tree).Root().Maximum()
	*tree, _, _ = (*tree).Insert(key, value)
	return string(key) > string(last)
}

// without returns a tree without the values that drop selects.
func without[T any](tree *iradix.Tree[T], drop func(T) bool) *iradix.Tree[T] {
	txn := tree.Txn()
	tree.Root().Walk(func(key []byte, value T) bool {
		if drop(value) {
			txn.Delete(key)
		}
		return false
	})
	return txn.CommitOnly()
}
