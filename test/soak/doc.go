// Package soak runs three brokers and a standby as processes, with all features on, under random faults and operator's
// actions, and ends with a failover or a restore. `make soak` runs it, and docs/internals/tests.md describes it.
//
// Clients write what they see into a journal. History.Check compares that with docs/reference/guarantees.md, and
// CheckLevels finds resources that keep growing. Neither knows how fast anything was.
//
// To add a feature, add a row to one of the tables: workloads, disruptions, operations, endings or levels. A new kind
// of observation needs a field in History, and a row in the test of the checker that makes it fail.
//
// It is a module of its own because it needs a Kafka client.
//
// This package is not part of the stable API, and may change in any release.
package soak
