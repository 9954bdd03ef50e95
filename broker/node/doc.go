// Package node turns options into one running broker: identity, storage, replica, broker, HTTPS and audit log. It alone
// decides in which order these parts start and stop. The command, the tests and the benchmarks all use it.
//
// Start returns once the node serves clients; Stop transfers leadership and stops the parts in reverse.
// cluster.OpenStore is the lower half alone: the log and the replica, without any port.
//
// The package reads no configuration file, handles no signal and never ends the process: it reports fatal errors
// through Options.OnFatal.
//
// This package is not part of the stable API, and may change in any release.
package node
