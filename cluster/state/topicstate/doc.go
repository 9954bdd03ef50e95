// Package topicstate has the topics and their partitions, and gives each appended batch its offsets.
//
// Partition ids and incarnations are never reused, and the offsets of a partition have no gaps. Other subjects get as
// little as they need: a TopicView to read, Live to see the current entry's changes, or an Appender.
//
// This package is not part of the stable API, and may change in any release.
package topicstate
