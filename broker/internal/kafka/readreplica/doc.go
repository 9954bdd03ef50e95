// Package readreplica decides on which node a Kafka consumer reads a partition (KIP-392).
//
// Each node judges for itself whether it is ready for consumers, and tells the others, together with its zone. Nothing
// of this is stored. A wrong judgement costs time, but no record, because every node serves only what is committed
// (docs/internals/kafka.md).
package readreplica
