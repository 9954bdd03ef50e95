package admin

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

const cleanupPolicy = "cleanup.policy"

// numberSettings are the numbers of a topic, with Kafka's names.
var numberSettings = []struct {
	name  string
	mask  uint8
	unset int64 // Kafka's value for a field that is 0
	field func(*protocol.TopicSpec) *uint64
}{
	{"retention.ms", protocol.AlterMaxAge, -1, func(s *protocol.TopicSpec) *uint64 { return &s.MaxAgeMs }},
	{"retention.bytes", protocol.AlterMaxBytes, -1, func(s *protocol.TopicSpec) *uint64 { return &s.MaxBytes }},
	{"min.compaction.lag.ms", protocol.AlterMinAge, 0, func(s *protocol.TopicSpec) *uint64 { return &s.MinAgeMs }},
	{"delete.retention.ms", protocol.AlterTombstoneAge, (24 * time.Hour).Milliseconds(),
		func(s *protocol.TopicSpec) *uint64 { return &s.TombstoneAgeMs }},
}

// ignoredSettings tune Kafka's storage and replication. Tools set them by habit, so they are accepted.
var ignoredSettings = []string{"compression.type", "file.delete.delay.ms", "flush.messages", "flush.ms",
	"index.interval.bytes", "max.message.bytes", "min.cleanable.dirty.ratio", "min.insync.replicas", "preallocate",
	"segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms", "unclean.leader.election.enable"}

func trimmed(s protocol.TopicSpec) bool { return s.MaxAgeMs > 0 || s.MaxBytes > 0 || s.MaxRecords > 0 }

// cleanupPolicyOf says "compact" for every topic that keeps the latest record of each key for ever, also if it keeps
// the others. Kafka Connect refuses topics that say "delete".
func cleanupPolicyOf(s protocol.TopicSpec) string {
	switch {
	case !trimmed(s):
		return "compact"
	case s.Compact:
		return "compact,delete"
	}
	return "delete"
}

// change collects the settings of one topic in a request.
type change struct {
	spec        protocol.TopicSpec
	mask        uint8
	compactOnly bool // Kafka applies no retention to such a topic
}

// set changes one setting; nil = its default.
func (c *change) set(name string, value *string) error {
	for _, s := range numberSettings {
		if s.name == name {
			c.mask |= s.mask
			return setNumber(s.field(&c.spec), s.unset, name, value)
		}
	}
	switch {
	case name == cleanupPolicy:
		return c.setCleanupPolicy(*cmp.Or(value, new("delete")))
	case slices.Contains(ignoredSettings, name),
		name == "message.timestamp.type" && (value == nil || *value == "CreateTime"):
		return nil
	}
	return api.Errorf(api.InvalidConfig, "%.100q cannot be set; docs/kafka.md lists the settings of topics", name)
}

func setNumber(field *uint64, unset int64, name string, value *string) error {
	if *field = 0; value == nil {
		return nil
	}
	switch n, err := strconv.ParseInt(*value, 10, 64); {
	case err != nil || n < 0 && n != unset:
		return api.Errorf(api.InvalidConfig, "%s is %.100q; use a positive number, or %d", name, *value, unset)
	case n != unset:
		*field = uint64(max(n, 1))
	}
	return nil
}

func (c *change) setCleanupPolicy(value string) error {
	c.mask |= protocol.AlterCompact
	switch strings.ReplaceAll(value, " ", "") {
	case "delete":
		c.spec.Compact, c.compactOnly = false, false
	case "compact":
		c.spec.Compact, c.compactOnly = true, true
	case "compact,delete", "delete,compact":
		c.spec.Compact, c.compactOnly = true, false
	default:
		return api.Errorf(api.InvalidConfig, "%s is %.100q; use delete, compact or both", cleanupPolicy, value)
	}
	return nil
}

// complete drops the settings that Kafka would not apply under the cleanup policy, and checks the rest.
func (c *change) complete() error {
	if c.compactOnly && trimmed(c.spec) {
		if c.mask&protocol.AlterCompact == 0 {
			return api.Errorf(api.InvalidConfig,
				"retention would delete keys of this compacted topic; if it should, also set %s=compact,delete", cleanupPolicy)
		}
		c.spec.MaxAgeMs, c.spec.MaxBytes, c.spec.MaxRecords = 0, 0, 0
		c.mask |= protocol.AlterMaxAge | protocol.AlterMaxBytes | protocol.AlterMaxRecords
	}
	if !c.spec.Compact {
		c.spec.MinAgeMs, c.spec.TombstoneAgeMs = 0, 0
	}
	if err := c.spec.Check(); err != nil {
		return api.Errorf(api.InvalidConfig, "%v", err)
	}
	return nil
}
