// Package txnstate has Kafka's transactions, and says which records are committed. It appends the markers itself;
// package groupstate has the offsets that a transaction commits.
//
// This package is not part of the stable API, and may change in any release.
package txnstate
