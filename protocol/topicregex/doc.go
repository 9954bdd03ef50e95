// Package topicregex matches topic names against the regular expressions to which Kafka consumers subscribe.
//
// As in Kafka, an expression has the syntax of RE2 and must match the whole name. Expressions come from clients, so
// their cost is checked before they are parsed, and again before they are compiled. The package knows nothing of
// rights.
//
// This package is not part of the stable API, and may change in any release.
package topicregex
