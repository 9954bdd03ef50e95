// Package btree is a copy-on-write ordered map. One goroutine may change a tree while many read its frozen copies.
//
// The operations are functions, and must not become methods. Go compiles every method of a generic type again in each
// package that can reach the type, even through private fields. A view of the state has some twenty kinds of tree, and
// most packages of the broker can reach a view, so methods would cost each of them seconds.
package btree
