// Package broker accepts connections of the Waxwing protocol and holds the request table (table.go), which maps each
// kind of request to the right it needs and to its handler. Package session enforces all rules about callers. The
// connection code only reads and writes frames, and passes requests to a Session.
//
// Each connection has two goroutines: readLoop dispatches, and writeLoop is the only writer. Each subscription has one
// more.
//
// A connection's memory is bounded: publishes by its window, deliveries by the outbox, and everything else by the
// number of open requests. An idle connection needs a few KiB.
//
// This package is not part of the stable API, and may change in any release.
package broker
