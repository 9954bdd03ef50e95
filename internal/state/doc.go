// Package state is the replicated state machine: commands in, results out.
//
// A raft entry holds a time and many commands. Apply takes the entries in the order of the log. It keeps topics,
// partitions, producers, consumer groups, members, the policy document, the revocation list and encrypted ticket keys.
// For each accepted publish it builds the stored batch that storage then keeps.
//
// Where to look: command.go has the table of commands. A file like settle.go has the structs of a family of commands,
// settle_apply.go says what they do. View is what others read, Checkpoint what a snapshot contains.
//
// Invariants:
//   - Deterministic. The same entries give the same results, the same batches and the same Digest on every node,
//     whatever its clock, configuration, architecture or map order. The only time is that of the entries, and it never
//     falls.
//   - Partition ids and incarnations are never reused. Offsets of a partition are dense.
//   - A (principal, producer, epoch, sequence) is appended at most once while it is among the last WindowBatches
//     batches of its producer and partition.
//   - A (principal, idempotency key) is appended at most once within IdempotencyTTL.
//   - One entry publishes a scheduled record and removes it from the schedule.
//   - One entry appends all batches of an atomic publish, or none.
//   - One entry ends a transaction, in all its partitions and groups.
//   - Only a reset lowers a group's ack floor. One entry settles a dead record and appends its dead letter.
//   - A name belongs to a native group or to a Kafka group. While a Kafka group has members, only they commit offsets.
//   - Every command except publishes is idempotent or carries a version to compare.
//   - Everything that clients can make grow is counted per identity (usage.go) and has a limit.
//   - Nothing keeps a reference to the bytes of an entry.
//   - Commands are read strictly. A malformed command is refused; it is never an error or a panic, and needs no more
//     memory than its own size.
//
// Apply belongs to one goroutine. Any number of goroutines may call View and read its result at the same time.
//
// The package does no I/O, starts no goroutine, reads no clock and does not know what a policy document means. It
// relies on the leader to scan records (package batch) and to check the policy before it proposes a command.
package state
