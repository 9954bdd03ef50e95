// Package kafka serves Kafka's protocol over mutual TLS. It accepts connections, checks the size and shape of each
// request before it is decoded, and writes the answers in order. calls.go has the table of requests; their handlers
// are in the packages admin, groups, records and transactions.
//
// It makes no decision about identities, rights or outcomes: each connection is a session of package broker. The
// packages kafkasession, kafkagroup and readreplica make the decisions that only Kafka needs.
package kafka
