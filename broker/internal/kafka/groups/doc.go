// Package groups translates Kafka's requests about consumer groups and their offsets. Package session decides who may
// do what, and package kafkagroup coordinates the members.
package groups
