package admin

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

const (
	cleanupPolicy = "cleanup.policy"
	minInSync     = "min.insync.replicas"
	remoteStorage = "remote.storage.enable"
	timestampType = "message.timestamp.type"
)

// topicConfig is a config of Kafka's topics. It accepts only the values whose promise Waxwing can keep.
type topicConfig struct {
	name        string
	kind        kmsg.ConfigType
	initial     string   // the default
	least, most int64    // the range of a number
	choices     []string // the allowed values, for the other kinds
	why         string   // why Waxwing accepts fewer values than Kafka; appended to the error
}

func number(name string, kind kmsg.ConfigType, initial, least int64) topicConfig {
	c := topicConfig{name: name, kind: kind, initial: strconv.FormatInt(initial, 10), least: least, most: math.MaxInt64}
	if kind == kmsg.ConfigTypeInt {
		c.most = math.MaxInt32
	}
	return c
}

// choice makes a config whose default is the first of its values.
func choice(name string, kind kmsg.ConfigType, values ...string) topicConfig {
	return topicConfig{name: name, kind: kind, initial: values[0], choices: values}
}

// atMostDefault refuses higher numbers than the default.
func (c topicConfig) atMostDefault(why string) topicConfig {
	c.most, _ = strconv.ParseInt(c.initial, 10, 64)
	return c.because(why)
}

func (c topicConfig) upTo(most int64) topicConfig {
	c.most = most
	return c
}

func (c topicConfig) because(why string) topicConfig {
	c.why = "; " + why
	return c
}

// messageBytes is the default of max.message.bytes. As in Kafka, it adds the offset and the length of a batch.
func messageBytes(c *session.Access) int64 { return int64(c.RecordBytes()) + 12 }

// configTable lists the configs of topics.
type configTable []topicConfig

// newConfigTable lists the topic configs that Kafka clients can read and set. Some defaults depend on this node's
// limits and on the size of the cluster. The last two arguments of number are the default and the minimum, and the
// first value of a choice is its default.
//
// The odd numbers come from Kafka. For retention, -1 means no limit, and -2 in local.retention.* means "the same as
// retention.*". MaxInt32-8 is the largest array that Java can safely allocate. 14 is the minimum of segment.bytes in
// older versions of Kafka: the overhead of one record in its first format.
func newConfigTable(c *session.Access) configTable {
	const long, integer = kmsg.ConfigTypeLong, kmsg.ConfigTypeInt
	const text, flag = kmsg.ConfigTypeString, kmsg.ConfigTypeBoolean
	const never, unpackedMax, notThrottled = math.MaxInt64, math.MaxInt32 - 8, "partitions never move"
	return configTable{
		// These are settings of Waxwing; see setting.Setting.Kafka.
		choice(cleanupPolicy, kmsg.ConfigTypeList, "delete", "compact", "compact,delete", "delete,compact", ""),
		choice("compression.type", text, "producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
		number("delete.retention.ms", long, 86_400_000, 0),
		number("local.retention.ms", long, -2, -2),
		number("max.compaction.lag.ms", long, never, 1),
		number("max.message.bytes", integer, messageBytes(c), 0).atMostDefault(
			"for more, raise limits.record_bytes and limits.batch_bytes of the brokers, up to 16 MiB"),
		number("message.timestamp.after.max.ms", long, never, 0),
		choice(timestampType, text, "CreateTime", "LogAppendTime"),
		number("min.compaction.lag.ms", long, 0, 0),
		choice(remoteStorage, flag, "false", "true"),
		number("retention.bytes", long, -1, math.MinInt64),
		number("retention.ms", long, -1, -1),

		// These accept only values that describe what Waxwing does anyway.
		choice("errors.deadletterqueue.group.enable", flag, "false").because("there are no share groups"),
		choice("follower.replication.throttled.replicas", kmsg.ConfigTypeList, "", "*").because(notThrottled),
		choice("leader.replication.throttled.replicas", kmsg.ConfigTypeList, "", "*").because(notThrottled),
		number("max.decompressed.message.bytes", integer, unpackedMax, unpackedMax).atMostDefault(
			"the limits of the brokers apply"),
		number("message.timestamp.before.max.ms", long, never, never).because("records can be of any age"),
		number(minInSync, integer, int64(nodeCount(c)/2+1), 1).atMostDefault(
			"a write is acknowledged when a majority of the nodes has it"),
		choice("unclean.leader.election.enable", flag, "false").because("a node that lacks records never leads"),

		// These tune Kafka's files, and change nothing that a client can rely on.
		number("compression.gzip.level", integer, -1, -1).upTo(9),
		number("compression.lz4.level", integer, 9, 1).upTo(17),
		number("compression.zstd.level", integer, 3, -131072).upTo(22),
		number("file.delete.delay.ms", long, 60_000, 0),
		number("flush.messages", long, 1, 1),
		number("flush.ms", long, 0, 0),
		number("index.interval.bytes", integer, 4096, 0),
		{name: "min.cleanable.dirty.ratio", kind: kmsg.ConfigTypeDouble, initial: "0.5", most: 1},
		choice("preallocate", flag, "false", "true"),
		number("remote.copy.lag.bytes", long, -1, -1),
		number("remote.copy.lag.ms", long, 0, -1),
		number("segment.bytes", integer, 1<<30, 14),
		number("segment.index.bytes", integer, 10<<20, 4),
		number("segment.jitter.ms", long, 0, 0),
		number("segment.ms", long, 604_800_000, 1),

		// As on Kafka, these have no effect without remote.storage.enable. With it, see notWithTiering.
		number("local.retention.bytes", long, -2, -2),
		choice("remote.log.copy.disable", flag, "false", "true"),
		choice("remote.log.delete.on.disable", flag, "false", "true"),
	}
}

// find returns the config with a name, or nil.
func (t configTable) find(name string) *topicConfig {
	if i := slices.IndexFunc(t, func(c topicConfig) bool { return c.name == name }); i >= 0 {
		return &t[i]
	}
	return nil
}

// parse checks a value, and returns it in the spelling in which Kafka would report it.
func (c *topicConfig) parse(value string) (string, error) {
	text := strings.TrimSpace(value)
	switch c.kind {
	case kmsg.ConfigTypeInt, kmsg.ConfigTypeLong:
		if n, err := strconv.ParseInt(text, 10, 64); err == nil && c.least <= n && n <= c.most {
			return strconv.FormatInt(n, 10), nil
		}
	case kmsg.ConfigTypeDouble:
		if x, err := strconv.ParseFloat(text, 64); err == nil && float64(c.least) <= x && x <= float64(c.most) {
			text = strconv.FormatFloat(x, 'g', -1, 64)
			if len(text) == 1 { // Java prints 0 and 1 as 0.0 and 1.0.
				text += ".0"
			}
			return text, nil
		}
	case kmsg.ConfigTypeBoolean:
		text = strings.ToLower(text)
	case kmsg.ConfigTypeList:
		text = strings.ReplaceAll(text, " ", "")
	}

	if c.choices == nil { // A valid number has returned above.
		return "", api.Errorf(api.InvalidConfig, "%s is %.100q; use a number from %d to %d%s", c.name, value, c.least,
			c.most, c.why)
	} else if !slices.Contains(c.choices, text) {
		return "", api.Errorf(api.InvalidConfig, "%s is %.100q; use one of %q%s", c.name, value, c.choices, c.why)
	}
	return text, nil
}
