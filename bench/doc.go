// Package bench measures brokers as a service sees them: through the public client, over mutual TLS, with every
// acknowledged record fsynced by a majority. `waxwing bench` is its command line; the Go benchmarks of a whole node are
// here, too.
//
// Rules for every figure:
//   - Every payload carries its stream, its number and a checksum. If a record was lost, duplicated, reordered or
//     changed, the run ends with a VerificationError and its figures are invalid.
//   - With a rate the loop is open: each record has a time at which it is due, and latency counts from then. A broker
//     that stalls therefore does not slow the measurement down with it (coordinated omission).
//   - The warm-up is a phase of its own and ends with nothing in flight. CPU time is read after it.
//   - Every result contains its conditions.
//
// The package starts no brokers: a Target has them. It knows a broker only through the client, its process and its
// metrics. Another maker's broker can take its place as a Broker.
//
// This package is not part of the stable API, and may change in any release.
package bench
