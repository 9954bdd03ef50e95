package setting

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// PartitionsMax is the most partitions of one topic.
const PartitionsMax = 4_096

// Topic has the settings of a topic.
var Topic = newTable("topic", checkTopic,
	Setting{Number: 1, Name: "partitions", Type: Count, Default: "1", Since: 1,
		Doc: "The number of partitions. It can only grow, and not on a compacted topic."},
	Setting{Number: 2, Name: "max_age", Type: Duration, Limit: true, Since: 1, Kafka: "retention.ms",
		Doc: "The retention time. Older records are deleted."},
	Setting{Number: 3, Name: "max_bytes", Type: Size, Limit: true, Since: 1, Kafka: "retention.bytes",
		Doc: "The retention size per partition. The oldest records beyond it are deleted; a full queue rejects publishes " +
			"instead."},
	Setting{Number: 4, Name: "max_records", Type: Number, Limit: true, Since: 1,
		Doc: "The record limit per partition. The oldest records beyond it are deleted; a full queue rejects publishes " +
			"instead."},
	Setting{Number: 5, Name: "compact", Type: Bool, Since: 1, Kafka: "cleanup.policy",
		Doc: "Keep only the latest record of each key. It excludes queue, tiered and max_records."},
	Setting{Number: 6, Name: "min_age", Type: Duration, With: "compact", Since: 1, Kafka: "min.compaction.lag.ms",
		Doc: "The age at which a record may replace older records with its key."},
	Setting{Number: 7, Name: "tombstone_age", Type: Duration, Default: "24h", With: "compact", Since: 1,
		Kafka: "delete.retention.ms",
		Doc:   "The minimum time for which tombstones are kept."},
	Setting{Number: 8, Name: "append_time", Type: Bool, Since: 1, Kafka: "message.timestamp.type",
		Doc: "Show Kafka clients the append time of new records instead of their event time."},
	Setting{Number: 9, Name: "compact_within", Type: Duration, Limit: true, With: "compact", Since: 1,
		Kafka: "max.compaction.lag.ms",
		Doc:   "The record age at which compaction starts, however little space it frees."},
	Setting{Number: 10, Name: "max_message_bytes", Type: Size, Limit: true, Since: 1, Kafka: "max.message.bytes",
		Doc: "The maximum size of a record, or of a batch from a Kafka client."},
	Setting{Number: 11, Name: "kafka_configs", Type: Text, Max: 2048, Since: 1,
		Doc: "Configs set by Kafka clients that no other setting represents."},
	Setting{Number: 12, Name: "queue", Type: Bool, Since: 1,
		Doc: "Delete records once all attached groups have acknowledged them. It excludes compact and tiered."},
	Setting{Number: 13, Name: "max_event_ahead", Type: Duration, Limit: true, Since: 1,
		Kafka: "message.timestamp.after.max.ms",
		Doc:   "Reject records whose event time is more than this far in the future."},
	Setting{Number: 14, Name: "kafka_compression", Type: Choice, Choices: []string{"gzip", "snappy", "lz4", "zstd"},
		Since: 1, Kafka: "compression.type",
		Doc: "The codec in which Kafka clients receive records."},
	Setting{Number: 15, Name: "tiered", Type: Bool, Since: 2, Kafka: "remote.storage.enable",
		Doc: "Move old records to tiered storage, where they remain readable. It excludes compact and queue."},
	Setting{Number: 16, Name: "local_age", Type: Duration, With: "tiered", Since: 2, Kafka: "local.retention.ms",
		Doc: "The age at which records move to tiered storage. By default, they move when a disk is half full."},
	Setting{Number: 17, Name: "protected", Type: Bool, Since: 2,
		Doc: "Reject removals, purges and shorter retention. Only unprotecting the topic turns it off."},
)

// checkTopic refuses combinations of settings that contradict each other.
func checkTopic(s *protocol.TopicSpec) error {
	if s.CompactWithin > 0 && s.CompactWithin < s.MinAge {
		return errors.New("compact_within (max.compaction.lag.ms) must be at least min_age (min.compaction.lag.ms)")
	}
	if s.Compact && s.Queue {
		return errors.New("a compacted topic keeps the latest record of each key, so it cannot be a queue")
	}
	if s.Tiered && s.Compact {
		return errors.New("compaction rewrites old records, so a compacted topic cannot be tiered")
	}
	if s.Tiered && s.Queue {
		return errors.New("a queue deletes what is acknowledged, so it cannot be tiered; use a group on a plain topic")
	}
	if s.Compact && s.MaxRecords > 0 {
		return errors.New("max_records counts offsets, so it would delete keys of a compacted topic that has few " +
			"records; use max_bytes instead")
	}
	return nil
}

// CheckPartitions checks that a topic may go from have partitions to the number in its new settings.
func CheckPartitions(name topic.Name, have uint32, s *protocol.TopicSpec) error {
	switch want := s.Partitions; {
	case want < have:
		return fmt.Errorf("topic %s has %d partitions; they can grow, not shrink to %d", name, have, want)
	case want > have && s.Compact:
		return fmt.Errorf("topic %s is compacted: with more partitions, keys would move and leave old values behind; "+
			"copy it to a new topic", name)
	}
	return nil
}
