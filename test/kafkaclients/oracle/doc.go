// Package oracle sends the same sequences of requests to Apache Kafka and to Waxwing, and compares the answers.
// differences_test.go lists the deliberate differences; any other fails the test.
//
// This package is not part of the stable API, and may change in any release.
package oracle
