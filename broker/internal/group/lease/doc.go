// Package lease decides which member of a consumer group gets which record. A Table has the leases of one group, in the
// memory of the leader. docs/decisions/0730 has the reasons for its rules.
//
// A record is in one of four states: settled (package state knows this), leased to a member until its ack wait has
// passed, waiting for its next delivery, or new. Take leases records to a member. Retries and new records share the
// members' time, and partitions with new records take turns. When a delivery ends, the caller calls Settle, proposes
// the settlement, and then calls Done, Return or Undo. Until then, no other member gets the record, and its lease does
// not expire.
//
// If a member falls silent or leaves while it holds several records, nobody knows which one is at fault. They become
// suspects: each is leased to a member that holds nothing else.
//
// A marked table (NewMarked) only leases records whose key or headers were checked before (Learn). The mark of a record
// is its key, or says that no member gets it. Records with the same key are leased one after the other: later ones wait
// in a queue until the first one is settled.
//
// The package does no I/O, reads no clock and is not safe for use by several goroutines.
package lease
