package admin

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

const cleanupPolicy = "cleanup.policy"

// numberOf returns a duration or a number as Kafka shows it, and what it shows for the default.
func numberOf(v setting.Value) (n, unset int64) {
	if v.Limit {
		unset = -1
	} else if d, err := units.ParseDuration(v.Default); err == nil {
		unset = d.Milliseconds()
	}
	switch p := v.Pointer().(type) {
	case *time.Duration:
		if n = p.Milliseconds(); *p == math.MaxInt64 { // it stands for everything longer
			n = math.MaxInt64
		}
	case *uint64:
		n = int64(*p)
	}
	return cmp.Or(n, unset), unset
}

// ignoredSettings tune Kafka's storage and replication. Tools set them by habit, so they are accepted.
var ignoredSettings = []string{"compression.type", "file.delete.delay.ms", "flush.messages", "flush.ms",
	"index.interval.bytes", "max.message.bytes", "min.cleanable.dirty.ratio", "min.insync.replicas", "preallocate",
	"segment.bytes", "segment.index.bytes", "segment.jitter.ms", "segment.ms", "unclean.leader.election.enable"}

func trimmed(s protocol.TopicSpec) bool { return s.MaxAge > 0 || s.MaxBytes > 0 || s.MaxRecords > 0 }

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
	given       []string // names of the settings that change
	compactOnly bool     // Kafka applies no retention to such a topic
}

// set changes one setting; nil = its default.
func (c *change) set(name string, value *string) error {
	for v := range setting.Topic.Values(&c.spec) {
		if v.Kafka != name || name == "" {
			continue
		}
		if c.given = append(c.given, v.Name); name == cleanupPolicy {
			return c.setCleanupPolicy(*cmp.Or(value, new("delete")))
		}
		return setNumber(v, value)
	}
	if slices.Contains(ignoredSettings, name) ||
		name == "message.timestamp.type" && (value == nil || *value == "CreateTime") {
		return nil
	}
	return api.Errorf(api.InvalidConfig, "%.100q cannot be set; docs/kafka.md lists the settings of topics", name)
}

func setNumber(v setting.Value, value *string) error {
	if v.Clear(); value == nil {
		return nil
	}
	_, unset := numberOf(v)
	n, err := strconv.ParseInt(*value, 10, 64)
	switch p, isDuration := v.Pointer().(*time.Duration); {
	case err != nil || n < 0 && n != unset:
		return api.Errorf(api.InvalidConfig, "%s is %.100q; use a positive number, or %d", v.Kafka, *value, unset)
	case n == unset:
	case isDuration:
		*p = codec.DurationOf(uint64(max(n, 1)))
	default:
		*v.Pointer().(*uint64) = uint64(max(n, 1))
	}
	return nil
}

func (c *change) setCleanupPolicy(value string) error {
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
		if !slices.Contains(c.given, "compact") {
			return api.Errorf(api.InvalidConfig,
				"retention would delete keys of this compacted topic; if it should, also set %s=compact,delete", cleanupPolicy)
		}
		c.spec.MaxAge, c.spec.MaxBytes, c.spec.MaxRecords = 0, 0, 0
		c.given = append(c.given, "max_age", "max_bytes", "max_records")
	}
	for v := range setting.Topic.Values(&c.spec) {
		if !setting.Topic.Applies(&c.spec, v) {
			v.Clear()
		}
	}
	complete := c.spec
	if err := setting.Topic.Complete(&complete, format.Latest); err != nil {
		return api.Errorf(api.InvalidConfig, "%v", err)
	}
	return nil
}

// request returns the request for the change. It leaves the other settings alone, which may have changed meanwhile.
func (c *change) request(name string) *protocol.TopicAlter {
	m := &protocol.TopicAlter{Name: name, Spec: c.spec, Reset: slices.Compact(slices.Sorted(slices.Values(c.given)))}
	for v := range setting.Topic.Values(&m.Spec) {
		if !slices.Contains(m.Reset, v.Name) {
			v.Clear()
		}
	}
	return m
}
