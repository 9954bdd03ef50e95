// Package producerstate appends publishes, and remembers the sequences and idempotency keys that detect their repeats.
// It has no view, because almost every publish changes its data.
//
// This package is not part of the stable API, and may change in any release.
package producerstate
