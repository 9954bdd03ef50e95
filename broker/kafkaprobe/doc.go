// Package kafkaprobe asks the Kafka port of a node what the command doctor needs to know.
package kafkaprobe
