// Package kafkagroup coordinates the consumer groups of Kafka clients, with Kafka's classic protocol. It runs on the
// leader.
//
//	Empty --join--> PreparingRebalance --all have joined--> CompletingRebalance --the leader assigns--> Stable
//	                        ^------------- a member joins, leaves, changes or times out ------------------'
//
// Invariants:
//   - A member gets its assignment only after the generation is in the replicated state. The next leader continues
//     with that generation, and gives each member a whole session timeout.
//   - Only the identity that has joined can use a member id or an instance id. Package session may remove a member
//     in the name of its Owner.
//   - One goroutine owns each group that has members.
//
// The package does not read metadata or assignments, so every assignor works. Package session checks rights and commits
// offsets; package kafka speaks the protocol.
package kafkagroup
