package topicstate

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ScheduleTopic holds the scheduled records. No client can name it, and View.Topics leaves it out; storage, checkpoints
// and backups treat it like any other topic. The first scheduled record creates it.
const ScheduleTopic topic.Name = "$schedule"

// SchedulePartition is the partition that holds the scheduled records, or 0 if there never was one.
func (v *TopicView) SchedulePartition() topic.PartitionID {
	if t, ok := btree.Get(&v.topics, ScheduleTopic); ok {
		return t.Partitions[0]
	}
	return 0
}

const importPrefix = "$import."

// HiddenName is the name of an import's topic until the end. It is invalid on purpose, so that no client can use it.
func HiddenName(id topic.Incarnation) topic.Name { return topic.Name(fmt.Sprint(importPrefix, id)) }

// IsImporting reports whether a name is the HiddenName of an import.
func IsImporting(name topic.Name) bool { return strings.HasPrefix(string(name), importPrefix) }

// IsHidden reports whether a topic is one that no client can see: the schedule, or the topic of an unfinished import.
func IsHidden(name topic.Name) bool { return name == ScheduleTopic || IsImporting(name) }

// IsInternal reports whether a topic is one of the broker's own, which no group consumes.
func IsInternal(name topic.Name) bool { return strings.HasPrefix(string(name), "$") }
