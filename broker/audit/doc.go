// Package audit records who did what on a node, in JSON lines. docs/operations/audit.md describes the fields.
//
// The activity log has every event, and is limited by size. The log of changes has only the changes that took effect,
// or may have, and is limited by age, so nobody can push a line out of it. Its lines are chained by hash and signed by
// the node; Verify checks them.
//
// Other packages only get a *slog.Logger; the message is the event. The package escapes values and limits their size,
// and limits the lines of each identity. A full, failing or hanging disk never blocks a caller: lines wait in a queue
// of fixed size, and lines that do not fit are counted and reported.
//
// The package does not decide which events are worth a line. Whoever has the node's key can write another history.
//
// This package is not part of the stable API, and may change in any release.
package audit
