// Package topic is the grammar of names: topics, groups and the patterns that match
// them, and the numbers that place a record (partition, offset).
//
// This package is not part of the stable API, and may change in any release, except for the types and constants
// that client and waxwingtest expose.
package topic
