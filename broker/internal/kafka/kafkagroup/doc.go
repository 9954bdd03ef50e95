// Package kafkagroup coordinates the consumer groups of Kafka clients. It runs on the raft leader. A group uses either
// Kafka's classic protocol or its consumer protocol. Consumers of the other one wait until the group is empty.
//
// In the classic protocol, the members divide the partitions themselves: one of them, the group leader, gets the
// metadata of all members and sends back an assignment for each. One such round is a rebalance, and its result is a
// generation.
//
// # States of a classic group
//
//	      a member joins                     all have joined
//	Empty -------------> PreparingRebalance ----------------> CompletingRebalance
//	      <-------------      ^       ^                          |      |
//	      no member is left   |       +--------- change ---------+      | the group leader's
//	                          |                                         v assignments are stored
//	                          +----------------- change ------------- Stable
//
// A change is a member that joins, leaves, times out, loses its right or sends other metadata. Both phases of a
// rebalance have a deadline.
//
// # States of a classic member
//
//	      Join without an id           Join with its id           Leave, a timeout,
//	new -------------------> pending ------------------> member --------------------> removed
//	 |                                                     ^      or a lost right
//	 +---------- Join of a static member or old client ----+
//
// A static member has an instance id. It may miss a rebalance, and after a restart it takes over its own entry and
// assignment. All other members are dynamic. A pending member times out like any other.
//
// # The consumer protocol
//
// The coordinator computes a target for each member: the partitions that it should have. New targets raise the epoch of
// the group. Each member moves towards its target with its own heartbeats, and keeps reading the partitions that stay.
// A partition has these states:
//
//	      it is in the member's target          it has left the target
//	free ------------------------------> owned ------------------------> revoking
//	 ^                                                                      |
//	 +------------ the member reports it as gone, or is removed ------------+
//
// Members and their partitions are stored, but targets are not. consumerGroup.step shows the way of a heartbeat.
//
// # Invariants
//
//   - A member gets its assignment only after the generation is in the replicated state. The next raft leader
//     continues with that generation, and gives each member a whole session timeout.
//   - Only the identity that has joined can use a member id or an instance id. The caller may remove a member in the
//     name of its owner; see Coordinator.Leave.
//   - In the consumer protocol, a member gets only free partitions, and its epoch rises whenever it frees one.
//   - One goroutine owns each group that has members.
//   - A member's session does not time out while it waits for the answer to a join or a sync.
//
// The package passes classic metadata and assignments on unchanged, so every assignor works. Its caller checks the
// rights of requests and commits offsets; package kafka speaks the protocol.
package kafkagroup
