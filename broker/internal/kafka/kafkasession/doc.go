// Package kafkasession does the work of the requests that only Kafka clients send: fetching, producing, transactions,
// Kafka groups with their offsets, and searches by time. It applies the rights, quotas and memory limits of package
// session, so they are the same on every protocol.
//
// The packages below broker/internal/kafka translate Kafka's messages, and call this package with a session.Access.
// Nothing that they get back leads to the session.Caller, the replica or the store, so they cannot forget a check.
// The functions that take a session.Caller or a session.Node are for the packages manage and broker.
//
// Rebalancing is left to package kafkagroup.
package kafkasession
