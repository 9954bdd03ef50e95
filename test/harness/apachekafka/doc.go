// Package apachekafka runs Apache Kafka itself, for the tests and benchmarks that compare Waxwing with it. Maven
// fetches it, and any other Java program that a test needs.
package apachekafka
