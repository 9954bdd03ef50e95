// Package kafkaprobe asks the Kafka port of a node what the command doctor needs to know.
//
// This package is not part of the stable API, and may change in any release.
package kafkaprobe
