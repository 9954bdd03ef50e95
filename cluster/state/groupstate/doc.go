// Package groupstate has the groups, native and Kafka's, and what queues keep for them. These are one subject: they
// share their names and limits, and a queue's content follows from its groups.
//
// Files that begin with kafkagroup are about Kafka groups, those with queue about attachments and finished jobs, and
// those with import about the groups of a restored topic. The others are about native groups and their cursors.
//
// This package is not part of the stable API, and may change in any release.
package groupstate
