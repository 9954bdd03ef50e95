// Package lease decides which member of a consumer group gets which record. A Table holds the leases of one group, in
// the memory of the leader. docs/internals/groups.md has the reasons for its rules.
//
// # States of a record
//
//	                    new ---------------------------------------------+
//	                     |     an earlier record with its key is         |
//	                Take |     not settled                               v
//	                     v                 Take                        queued
//	     +----------> leased <---------------------------- waiting       |
//	     |               |   ---------------------------->  ^   ^        | the earlier
//	     |               |        GiveBack, Reconcile       |   +--------+ one is settled
//	Undo |               | Settle, Expire, Leave, Crash     |
//	     |               v                                  |
//	     +----------- settling -----------------------------+
//	                     |     Return, or Done with a due time
//	                Done |
//	                     v
//	                  settled
//
// A lease lasts for the group's ack wait. When a delivery ends, the record is settling: the caller proposes the outcome
// to the replicated log, and reports the result with Done, Return or Undo. Which records are settled, and how many of
// their deliveries have failed, is in the replicated state. The table reads that through a Source.
//
// The diagram leaves out the rare paths. Register restores a lease from an earlier leader. Settle accepts a late
// settlement of a waiting record. A replay makes a settled record wait again. Retention settles records in any state.
//
// # Suspects
//
// If a member falls silent or leaves while it holds several records, nobody knows which record was the cause. They
// become suspects: each is next leased to a member that works on nothing else. See Table.blame, and Table.isSpared
// for first deliveries.
//
// # Scanning
//
// The table sees only offsets. If a group orders by key or has filters (NewScanning), the caller must scan each record
// before it can be leased: it reads the record and passes its OrderKey to AddScanned. Other groups need a scan only
// where records may be missing or expired.
//
// # Invariants
//
//   - A record is leased to at most one member.
//   - While a record is settling, no other member gets it, and its lease does not expire.
//   - Take leases the records of one key one after the other. Later ones are queued until the first is settled.
//   - Retries cannot starve new records: the two share the members' time, unless the group allows only one record in
//     flight. Partitions with new records take turns.
//   - No record goes before a ready record of a higher rank (SetRanks), except that a record's fourth and later
//     retries share the time with the lower ranks, too.
//
// The package does no I/O, reads no clock and is not safe for use by several goroutines.
package lease
