// Package state is the replicated state machine: commands in, results out.
//
// The state holds topics and partitions, producers, consumer groups, transactions, scheduled records, the layout of
// segments and tiers, the cluster's members, and what decides access: policy, revocations, tokens and ticket keys. It
// holds no records. For each accepted publish, it builds the stored batch and hands it to storage.
//
// # From an entry to its outcome
//
//	raft entry: time, command, command, ...
//	      |
//	      v
//	Machine.Apply   1. advances log time, and expires producers and idempotency keys
//	      |         2. calls the handler of each command, which changes Machine.next
//	      |         3. freezes Machine.next, and publishes it
//	      |
//	      +--> Effects   a Result for each command                  --> the proposers
//	      |              batches, trims, rotation of the segment    --> storage
//	      |              flags that say what has changed            --> watchers
//	      |
//	      +--> View      the immutable state after this entry       --> any goroutine
//	             |
//	             | Machine.Checkpoint adds producers and idempotency keys, which no view has
//	             v
//	         Checkpoint --Chunks--> stored with a sealed segment --Restore--> Machine
//
// Views are cheap, because they share their copy-on-write trees (package btree). So a handler never changes a value
// that a view can reach: it changes a copy, and stores that.
//
// Apply belongs to one goroutine. Any number of goroutines may call View and read its result at the same time.
//
// # States of the main objects
//
// The offsets of a Partition. All three boundaries only move to the right:
//
//	0            Low                     Local()               Next
//	|-- deleted --|-- only in the bucket --|--- on the disks ---|
//	             Trim                 ChangeTiers            Publish
//
// A record, as the Cursor of a native group sees it. Leases are kept by the coordinator, not here, unless they are
// detached (groupstate/lease.go):
//
//	SettleRetry, SettlePostpone
//	  +-----+
//	  v     |
//	 unsettled ------------------------SettleAck------------------------> settled
//	  ^     |                                                                ^
//	  |     +--SettleDead--> dead: parked, or has a dead letter --PurgeDead--+
//	  |                        |
//	  +-------ReplayDead-------+
//
// A Transaction. InitTransactions leads from any phase to empty, and aborts an open transaction on the way:
//
//	                                     +--EndTransaction-----------------------------> committed
//	empty, committed --add or write--> open
//	or aborted                           +--EndTransaction, AbortTransaction, Recover--> aborted
//
// A Scheduled record. PostponeScheduled and RequeueScheduled leave it waiting:
//
//	Schedule --> waiting --PublishScheduled--------------> appended to its topic
//	                +------CancelScheduled, DeleteTopic--> dropped
//
// groupstate/queue_attachment.go shows the states of a queue, and importstate/import.go those of an import.
//
// # Invariants
//
//   - The machine is deterministic. The same entries give the same results, the same batches and the same Digest on
//     every node, whatever its clock, configuration, architecture or map order. A restored machine behaves like one
//     that has applied every entry.
//   - The only clock is log time, which comes from the entries and never falls.
//   - A view shows all commands of an entry, or none.
//   - Partition ids and incarnations are never reused. The offsets of a partition are assigned without gaps.
//   - A (principal, producer, epoch, sequence) is appended at most once while the producer's window on the partition
//     is remembered. A repeat of a batch in that window, which has up to WindowBatches, gets the original offset.
//   - A (principal, idempotency key) is appended at most once within IdempotencyTTL.
//   - One entry publishes a scheduled record and removes it from the schedule.
//   - One entry appends all batches of an atomic publish, or none.
//   - One entry gives an imported topic its name and its settings. Until then, no other topic can get that name.
//   - One entry ends a transaction, in all its partitions and groups.
//   - Only a reset lowers a group's ack floor. One entry settles a dead record and appends its dead letter.
//   - A name belongs to a native group or to a Kafka group. While a Kafka group has members, only they commit offsets
//     outside transactions.
//   - The members of a Kafka group speak one protocol. With the consumer protocol, a partition has at most one owner.
//   - Every command except a publish is safe to repeat, or carries a version to compare.
//   - Everything that clients can make grow has a limit, and most of it is counted per identity (use.go).
//   - Nothing keeps a reference to the bytes of an entry.
//   - Commands are read strictly. A malformed command is refused; it is never an error or a panic, and needs no more
//     memory than its own size.
//
// # Where to look
//
// The state is divided into subjects. Each is a package that owns its data, its rules and its chunks of a checkpoint,
// and imports only those above it in this table:
//
//	package        what
//	timeline       the last entry, log time, the cluster version and the epoch
//	tierstate      records in the bucket, and who writes there
//	topicstate     topics, their partitions, and appending to them
//	certstate      issued certificates, tokens, revocations
//	memberstate    nodes, standbys, ticket keys
//	policystate    the policy document
//	segmentstate   rotation, merges, erasure
//	importstate    restoring a topic
//	txnstate       Kafka transactions, and which records are committed
//	producerstate  publishing, sequences, idempotency keys
//	schedulestate  records that are published later
//	groupstate     native and Kafka groups, dead records, queues
//
// A subject has a view, which answers queries and which View embeds, and a Machine, which alone changes that view.
// newSubjects shows what each Machine may touch. Four more packages have what the subjects share: apply, feature,
// field and cluster/internal/checkpoint.
//
// This package has the commands that span subjects, and the identity and ancestry of the cluster. command_table.go
// leads from a command to its handler, try.go to its check, and restore.go from a chunk to its reader. A method named
// Fields or item lists the fields of a command or a checkpoint item once, for both encoding and decoding (package
// codec).
//
// The package does no I/O, starts no goroutine, reads no clock and does not know what a policy document means. It
// relies on the proposer of a command to validate records (package batch) and to check the policy.
//
// This package is not part of the stable API, and may change in any release.
package state
