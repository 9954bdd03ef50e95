// Package apachekafka runs Apache Kafka itself, for the tests and benchmarks that compare Waxwing with it. Maven
// fetches it, and any other Java program that a test needs.
//
// This package is not part of the stable API, and may change in any release.
package apachekafka
