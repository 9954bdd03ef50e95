// Package assignor divides the partitions of a Kafka group among its members, for the protocol in which the broker does
// that (group.protocol=consumer).
//
// Each partition of a subscribed topic goes to exactly one of its subscribers. The result does not depend on the order
// of the members. If the members already own a result, they get it again, so a new leader moves no partition.
//
// The package only computes the target. It knows nothing of rights, epochs, or how a partition is handed over.
package assignor
