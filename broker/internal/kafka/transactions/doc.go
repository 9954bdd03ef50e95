// Package transactions answers the requests that begin, end and show the transactions of Kafka producers. Package
// records takes their batches, and package groups their offsets.
package transactions
