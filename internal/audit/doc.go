// Package audit records who did what on a node: one JSON line for each administrative change, each denial, and the
// start and end of each connection. docs/audit.md describes the fields.
//
// Other packages only get a *slog.Logger; the message is the event. The package escapes values and limits their size,
// and limits the lines of each identity. A full, failing or hanging disk never blocks a caller: lines wait in a queue
// of fixed length, and lines that do not fit are counted and reported.
//
// The package does not decide which events are worth a line, and it signs nothing: whoever can write the file can
// change it.
package audit
