// Package leadership keeps the right node leading. It transfers leadership to a node that can take it (Transferer),
// makes a leader that cannot do its work give it up (HealthMonitor), and shortens the wait for an election when the
// leader has closed its links (EarlyElection). It lets an election wait for a slow disk (ElectionExtender). The leader
// also logs which nodes do not answer (SilenceReporter).
//
// Elections themselves are raft's.
package leadership
