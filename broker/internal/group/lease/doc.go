// Package lease decides which member of a consumer group gets which record. A Table has the leases of one group, in the
// memory of the leader.
//
// A record is in one of four states: settled (package state knows this), leased to a member until its ack wait has
// passed, waiting for its next delivery, or new. Take leases records to a member: first those whose next delivery is
// due, then new ones, from each partition in turn. When a delivery ends, the caller calls Settle, proposes the
// settlement, and then calls Done or Undo. Until then, no other member gets the record, and its lease does not expire.
//
// A marked table (NewMarked) only leases records whose key or headers were checked before (Learn). The mark of a record
// is its key, or says that no member gets it. Records with the same key are leased one after the other: later ones wait
// in a queue until the first one is settled.
//
// The package does no I/O, reads no clock and is not safe for use by several goroutines.
package lease
