// Package idempotency computes the keys, digests and memos of "Idempotency keys" in PROTOCOL.md. The HTTPS API and the
// libraries of all releases must get the same values, so none of these formulas can change.
//
// It remembers nothing: package state keeps the keys.
//
// This package is not part of the stable API, and may change in any release.
package idempotency
