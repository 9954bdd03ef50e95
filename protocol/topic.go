package protocol

import (
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindTopicCreate Kind = 32 // response: KindTopic
	KindTopicGet    Kind = 33 // response: KindTopic
	KindTopicList   Kind = 34 // response: KindTopics
	KindTopicAlter  Kind = 35 // response: KindTopic
	KindTopicDelete Kind = 36 // response: KindOK
	KindTopic       Kind = 37
	KindTopics      Kind = 38
	KindTopicPurge  Kind = 31  // response: KindTopic
	KindTopicDetach Kind = 104 // response: KindOK

	KindTopicUnprotect Kind = 103 // response: KindTopic
)

var topicKinds = []kindInfo{
	requestOf[TopicCreate]("TOPIC_CREATE"),
	requestOf[TopicGet]("TOPIC_GET"),
	requestOf[TopicList]("TOPIC_LIST"),
	requestOf[TopicAlter]("TOPIC_ALTER"),
	requestOf[TopicDelete]("TOPIC_DELETE"),
	requestOf[TopicPurge]("TOPIC_PURGE"),
	requestOf[TopicDetach]("TOPIC_DETACH"),
	requestOf[TopicUnprotect]("TOPIC_UNPROTECT"),
	answerOf[Topic]("TOPIC"),
	answerOf[Topics]("TOPICS"),
}

// TopicSpec holds the settings of a topic. A zero value selects the default.
type TopicSpec struct {
	// Partitions is 1 by default. It can only grow, and keys then move to other partitions.
	Partitions uint32 `json:"partitions"`

	// MaxAge is the age at which records are deleted. 0 means no limit, so records are kept forever by default.
	MaxAge time.Duration `json:"max_age"`

	// MaxBytes limits the size of each partition by deleting its oldest records. 0 means no limit.
	MaxBytes uint64 `json:"max_bytes"`

	// MaxRecords limits the number of records in each partition in the same way. 0 means no limit.
	MaxRecords uint64 `json:"max_records"`

	// Compact keeps only the latest record of each key. Records must have a key and no TTL. [TopicSpec.MaxAge] and
	// [TopicSpec.MaxBytes] still delete the oldest keys. [TopicSpec.MaxRecords] must be 0, and partitions cannot be added.
	Compact bool `json:"compact"`

	// MinAge is the age at which a record in a compacted topic may replace older ones. A reader that lags by less sees
	// every record.
	MinAge time.Duration `json:"min_age"`

	// TombstoneAge is the minimum time for which a tombstone outlives the older records of its key in a compacted topic.
	// The default is one day.
	TombstoneAge time.Duration `json:"tombstone_age"`

	// AppendTime makes Kafka clients see the append time of new records instead of their event time.
	AppendTime bool `json:"append_time"`

	// CompactWithin is the record age at which compaction starts, give or take a minute. It must be at least
	// [TopicSpec.MinAge]. With 0, the broker decides when to compact.
	CompactWithin time.Duration `json:"compact_within"`

	// MaxMessageBytes limits an encoded record, or a Kafka producer's batch as it is sent. Larger ones fail with
	// `too_large`. The broker's limits also apply.
	MaxMessageBytes uint64 `json:"max_message_bytes"`

	// KafkaConfigs stores Kafka topic configs that have no equivalent, as space-separated NAME=VALUE pairs, so that Kafka
	// clients can read them back. It has no other effect.
	KafkaConfigs string `json:"kafka_configs" max:"2048"`

	// Queue deletes records once all attached groups, including Kafka groups, have acknowledged them. Dead records remain
	// until they are purged, and without a group nothing is deleted. A queue cannot be compacted. From cluster version 4,
	// a queue at its size or record limit rejects publishes instead of deleting records.
	Queue bool `json:"queue"`

	// MaxEventAhead rejects records whose event time is further ahead of the broker's clock, unless [TopicSpec.AppendTime]
	// is set. 0 means no limit.
	MaxEventAhead time.Duration `json:"max_event_ahead"`

	// KafkaCompression is the codec in which Kafka clients receive records: gzip, snappy, lz4 or zstd. If it is empty,
	// records from Kafka producers keep their codec, and other records are uncompressed.
	KafkaCompression string `json:"kafka_compression" max:"16"`

	// Tiered moves old records to the archive's bucket, where they remain readable. It requires an archive, and excludes
	// compaction and queues. Turning it off leaves moved records in the bucket.
	Tiered bool `json:"tiered"`

	// LocalAge is the age at which a tiered topic's records move. With 0, they move when a disk is half full.
	LocalAge time.Duration `json:"local_age"`

	// Protected rejects requests that remove or purge the topic, shorten its retention, or make it compacted or a queue,
	// with `conflict`. Retention still applies. Altering the topic can turn it on, but only TOPIC_UNPROTECT turns it off.
	// A repeated TOPIC_CREATE may omit it.
	Protected bool `json:"protected"`
}

// MarshalJSON writes durations as text.
func (s TopicSpec) MarshalJSON() ([]byte, error) { return marshal(&s, nil) }

// UnmarshalJSON reads what MarshalJSON writes.
func (s *TopicSpec) UnmarshalJSON(b []byte) error { return unmarshal(b, s, true) }

// TopicCreate creates a topic. It requires `manage`, or only `publish` with `auto`. Repeating it with the same settings
// succeeds, and different settings fail with `exists`.
type TopicCreate struct {
	Name string    `json:"name" max:"255"`
	Spec TopicSpec `json:"spec"`

	// Accept an existing topic with different settings, unless it lacks a `queue` or `compact` that `spec` sets.
	IfNotExists bool `json:"if_not_exists"`

	// Ignore `spec` and apply the policy's `auto_create` rule. An existing topic is returned unchanged.
	Auto bool `json:"auto"`
}

func (*TopicCreate) Kind() Kind { return KindTopicCreate }

func (m *TopicCreate) AuditDetail() (resource, detail string) { return m.Name, describe(&m.Spec, nil) }

// TopicGet describes a topic. It requires `describe` or any other permission on the topic.
type TopicGet struct {
	Name  string `json:"name" max:"255"`
	After uint64 `json:"after"`
}

func (*TopicGet) Kind() Kind { return KindTopicGet }

func (m *TopicGet) AfterIndex() uint64 { return m.After }

// TopicList lists the topics on which the caller has any permission, in byte order of their names.
type TopicList struct {
	Pattern string `json:"pattern" max:"255"` // Empty matches all topics.
	From    string `json:"from" max:"255"`    // List the names after this one.
	Max     uint32 `json:"max"`               // The page size. 0 means 1,000.
	After   uint64 `json:"after"`
}

func (*TopicList) Kind() Kind { return KindTopicList }

func (m *TopicList) AfterIndex() uint64 { return m.After }

// TopicAlter changes a topic's settings. It requires `manage`. Turning `queue` off fails with `conflict` while a group
// can replay a dead letter from the queue. See "Settings" in PROTOCOL.md.
type TopicAlter struct {
	Name    string    `json:"name" max:"255"`
	Spec    TopicSpec `json:"spec"`                 // The settings to change. Zero values are ignored.
	Reset   []string  `json:"reset" max:"64,64"`    // The keys of the settings to restore to their defaults.
	Confirm string    `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

func (*TopicAlter) Kind() Kind { return KindTopicAlter }

func (m *TopicAlter) AuditDetail() (resource, detail string) {
	return m.Name, describe(&m.Spec, m.Reset)
}

// TopicDelete removes a topic and its records. It requires `manage`.
type TopicDelete struct {
	Name        string `json:"name" max:"255"`
	Incarnation uint64 `json:"incarnation"`          // The required topic incarnation. 0 accepts any.
	Confirm     string `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

func (*TopicDelete) Kind() Kind { return KindTopicDelete }

func (m *TopicDelete) AuditDetail() (resource, detail string) { return m.Name, "" }

// TopicPurge deletes all records that were acknowledged before the request, as retention would. It requires `manage`.
// Settings and groups remain, and offsets are not reused.
type TopicPurge struct {
	Name string `json:"name" max:"255"`

	// The required topic incarnation. 0 accepts any, and a mismatch fails with `recreated`.
	Incarnation uint64 `json:"incarnation"`

	Below   []PurgeBelow `json:"below" max:"4096"`     // Delete only these records. Empty means all.
	Confirm string       `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

// PurgeBelow selects the records below an offset in one partition.
type PurgeBelow struct {
	Partition uint32 `json:"partition"` // An unknown partition fails with `not_found`.
	Offset    int64  `json:"offset"`    // A negative offset, or one beyond the end, fails with `out_of_range`.
}

func (*TopicPurge) Kind() Kind { return KindTopicPurge }

func (m *TopicPurge) AuditDetail() (resource, detail string) {
	if len(m.Below) > 0 {
		detail = fmt.Sprint("below {partition offset}: ", m.Below)
	}
	if m.Confirm != "" {
		detail = fmt.Sprintf("up to the preview %.200q", m.Confirm)
	}
	return m.Name, detail
}

// TopicDetach stops a queue from retaining records for a group. It requires `manage` on the queue, and fails with
// `not_found` if the group is not attached.
type TopicDetach struct {
	Name    string `json:"name" max:"255"` // The queue.
	Group   string `json:"group" max:"255"`
	Confirm string `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

func (*TopicDetach) Kind() Kind { return KindTopicDetach }

func (m *TopicDetach) AuditDetail() (resource, detail string) { return m.Name, "group " + m.Group }

// TopicUnprotect turns off the setting `protected`, which no other request does. It requires `manage` and is
// idempotent.
type TopicUnprotect struct {
	Name string `json:"name" max:"255"`
}

func (*TopicUnprotect) Kind() Kind { return KindTopicUnprotect }

func (m *TopicUnprotect) AuditDetail() (resource, detail string) { return m.Name, "" }

// AttachedGroup is a group for which a queue retains records.
type AttachedGroup struct {
	Name    string    `json:"name"`
	Kind    GroupKind `json:"kind" enum:"native,kafka"`
	By      string    `json:"by" doc:"The identity whose permission attached the group. Empty before cluster version 2."`
	Empties bool      `json:"empties" doc:"The group alone can empty the queue. Otherwise it only holds records back."`
	Pending uint64    `json:"pending" doc:"Records that the group has not settled."`
	Dead    uint64    `json:"dead" doc:"Dead records that remain until they are replayed or purged."`
}

// PartitionInfo is the offset range of one partition.
type PartitionInfo struct {
	Partition uint32 `json:"partition" doc:"The partition number, from 0. Do not infer it from the list position."`
	ID        uint64 `json:"id" doc:"Unique in the cluster and never reused."`
	Low       int64  `json:"low" doc:"The first readable offset."`
	Next      int64  `json:"next" doc:"The offset that the next record will receive."`
	Held      int64  `json:"held,omitempty" doc:"How many of the last offsets are withheld until a transaction ends."`
}

// TopicInfo describes a topic.
type TopicInfo struct {
	Name        string    `json:"name"`
	Incarnation uint64    `json:"incarnation" doc:"Distinguishes successive topics with the same name."`
	Created     time.Time `json:"created,omitzero"`
	CreatedBy   string    `json:"created_by"`
	TopicSpec

	MaxBytesTotal    uint64  `json:"max_bytes_total" doc:"max_bytes times partitions."`
	MaxRecordsTotal  uint64  `json:"max_records_total" doc:"max_records times partitions."`
	Records          int64   `json:"records" doc:"Records in all partitions, including those removed by compaction."`
	Bytes            uint64  `json:"bytes" doc:"Bytes stored on the responding node, after compression."`
	BytesPerSecond   uint64  `json:"bytes_per_second" doc:"The rate of stored bytes in a recent 5-second interval."`
	RecordsPerSecond float64 `json:"records_per_second" doc:"The rate of records in the same interval."`

	Offsets []PartitionInfo `json:"offsets" doc:"One entry per partition, in order."`

	TieredBytes uint64 `json:"tiered_bytes" doc:"Compressed bytes that exist only in the bucket. Not included in bytes."`

	// At most the 250 groups that hold back the most records. A caller with `manage` may see all groups.
	Attached []AttachedGroup `json:"attached,omitempty" doc:"The queue's groups that the caller may see. Not in lists."`

	Kept []string `json:"kept,omitempty" doc:"Human-readable reasons why a queue retains records. Not in lists."`

	// A record counts once one of the queue's unfiltered groups has finished it.
	Finished uint64 `json:"finished,omitzero" doc:"An upper bound on a queue's stored, finished records. Not in lists."`

	FullPercent uint32 `json:"full_percent,omitzero" doc:"Limit usage of a queue's fullest partition. It can exceed 100."`

	RefusesWhenFull bool `json:"refuses_when_full,omitzero" doc:"A full queue rejects publishes and deletes nothing."`
}

// NearlyFullPercent is the TopicInfo.FullPercent above which operators are warned.
const NearlyFullPercent = 80

// IsNearlyFull reports whether the topic is a queue that uses more than 80% of max_records or max_bytes.
func (t TopicInfo) IsNearlyFull() bool { return t.FullPercent > NearlyFullPercent }

// MarshalJSON writes durations as text.
func (t TopicInfo) MarshalJSON() ([]byte, error) { return marshal(&t, nil) }

// UnmarshalJSON reads what MarshalJSON writes.
func (t *TopicInfo) UnmarshalJSON(b []byte) error { return unmarshal(b, t, false) }

// Topic is the response to requests that create, describe or change a topic.
type Topic struct {
	Applied uint64    `json:"applied"`
	Created bool      `json:"created"` // Whether this request created the topic.
	Info    TopicInfo `json:"info"`
}

func (*Topic) Kind() Kind { return KindTopic }

// Topics is the response to TOPIC_LIST.
type Topics struct {
	Topics []TopicInfo `json:"topics"`
	More   bool        `json:"more"`
}

func (*Topics) Kind() Kind { return KindTopics }
