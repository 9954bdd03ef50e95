package protocol

import (
	"errors"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindTopicCreate Kind = 32 // (KindTopic)
	KindTopicGet    Kind = 33 // (KindTopic)
	KindTopicList   Kind = 34 // (KindTopics)
	KindTopicAlter  Kind = 35 // (KindTopic)
	KindTopicDelete Kind = 36 // (KindOK)
	KindTopic       Kind = 37
	KindTopics      Kind = 38
)

var topicKinds = []kindInfo{
	kindOf[TopicCreate]("TOPIC_CREATE"),
	kindOf[TopicGet]("TOPIC_GET"),
	kindOf[TopicList]("TOPIC_LIST"),
	kindOf[TopicAlter]("TOPIC_ALTER"),
	kindOf[TopicDelete]("TOPIC_DELETE"),
	kindOf[Topic]("TOPIC"),
	kindOf[Topics]("TOPICS"),
}

// TopicSpec are the settings of a topic. 0 means unlimited for the Max fields.
type TopicSpec struct {
	Partitions uint32
	MaxAgeMs   uint64
	MaxBytes   uint64
	MaxRecords uint64

	Compact        bool   // keep only the latest record of each key
	MinAgeMs       uint64 // a record replaces older ones of its key only at this age
	TombstoneAgeMs uint64 // how long a tombstone outlives the older records of its key; 0 = a day
}

func (s *TopicSpec) fields(f *codec.Fields) {
	codec.Uint(f, &s.Partitions)
	codec.UintMax(f, &s.MaxAgeMs, math.MaxInt64)
	codec.UintMax(f, &s.MaxBytes, math.MaxInt64)
	codec.UintMax(f, &s.MaxRecords, math.MaxInt64)
	f.Bool(&s.Compact)
	codec.UintMax(f, &s.MinAgeMs, math.MaxInt64)
	codec.UintMax(f, &s.TombstoneAgeMs, math.MaxInt64)
}

// Check reports settings that contradict each other.
func (s TopicSpec) Check() error {
	switch {
	case !s.Compact && (s.MinAgeMs > 0 || s.TombstoneAgeMs > 0):
		return errors.New("min_age and tombstone_age are settings of compacted topics; set compact, or omit them")
	case s.Compact && s.MaxRecords > 0:
		return errors.New("max_records counts offsets, so it would delete keys of a compacted topic that has few " +
			"records; use max_bytes instead")
	}
	return nil
}

// TopicCreate creates a topic. With IfNotExists an existing topic is not an error, whatever its settings. With Auto the
// broker uses the auto_create rule of the policy instead of Spec; the caller must be allowed to publish or subscribe.
type TopicCreate struct {
	Name        string
	Spec        TopicSpec
	IfNotExists bool
	Auto        bool
}

func (*TopicCreate) Kind() Kind { return KindTopicCreate }
func (m *TopicCreate) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	f.Struct(m.Spec.fields)
	f.Bool(&m.IfNotExists)
	f.Bool(&m.Auto)
}

func (m *TopicCreate) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("%+v", m.Spec)
}

// TopicGet asks for one topic.
type TopicGet struct {
	Name  string
	After uint64
}

func (*TopicGet) Kind() Kind { return KindTopicGet }
func (m *TopicGet) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.After)
}

func (m *TopicGet) AfterIndex() uint64 { return m.After }

// TopicList asks for the topics that match Pattern and that the caller may see, sorted by name, after the name From, at
// most Max (0 = 1000).
type TopicList struct {
	Pattern string
	From    string
	Max     uint32
	After   uint64
}

func (*TopicList) Kind() Kind { return KindTopicList }
func (m *TopicList) fields(f *codec.Fields) {
	codec.Str(f, &m.Pattern, topic.MaxBytes)
	codec.Str(f, &m.From, topic.MaxBytes)
	codec.Uint(f, &m.Max)
	codec.Uint(f, &m.After)
}

func (m *TopicList) AfterIndex() uint64 { return m.After }

// TopicAlter changes settings: bit i of Mask selects field i of TopicSpec.
type TopicAlter struct {
	Name string
	Mask uint8
	Spec TopicSpec
}

func (*TopicAlter) Kind() Kind { return KindTopicAlter }
func (m *TopicAlter) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.Mask)
	f.Struct(m.Spec.fields)
}

func (m *TopicAlter) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("mask %#x %+v", m.Mask, m.Spec)
}

// Bits of TopicAlter.Mask.
const (
	AlterPartitions uint8 = 1 << iota
	AlterMaxAge
	AlterMaxBytes
	AlterMaxRecords
	AlterCompact
	AlterMinAge
	AlterTombstoneAge
	AlterTopicAll = AlterTombstoneAge<<1 - 1
)

// TopicDelete removes a topic and its records. Incarnation 0 = any.
type TopicDelete struct {
	Name        string
	Incarnation uint64
}

func (*TopicDelete) Kind() Kind { return KindTopicDelete }
func (m *TopicDelete) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.Incarnation)
}

func (m *TopicDelete) AuditDetail() (resource, detail string) { return m.Name, "" }

// PartitionInfo is one partition's range.
type PartitionInfo struct {
	Partition uint32 // its number in the topic, from 0
	ID        uint64
	Low       int64 // first readable offset
	Next      int64 // offset the next record will get
}

func (p *PartitionInfo) fields(f *codec.Fields) {
	codec.Uint(f, &p.Partition)
	codec.Uint(f, &p.ID)
	f.Int(&p.Low)
	f.Int(&p.Next)
}

// TopicInfo describes a topic.
type TopicInfo struct {
	Name        string
	Incarnation uint64
	CreatedMs   int64
	CreatedBy   string
	Spec        TopicSpec
	Partitions  []PartitionInfo
}

func (t *TopicInfo) fields(f *codec.Fields) {
	codec.Str(f, &t.Name, topic.MaxBytes)
	codec.Uint(f, &t.Incarnation)
	f.Int(&t.CreatedMs)
	codec.Str(f, &t.CreatedBy, identityBytes)
	f.Struct(t.Spec.fields)
	codec.Structs(f, &t.Partitions, partitionsMax, (*PartitionInfo).fields)
}

// Topic answers create, get and alter.
type Topic struct {
	Applied uint64
	Created bool
	Info    TopicInfo
}

func (*Topic) Kind() Kind { return KindTopic }
func (m *Topic) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	f.Bool(&m.Created)
	f.Struct(m.Info.fields)
}

// Topics answers TopicList. More is set if the list continues after the last name.
type Topics struct {
	Topics []TopicInfo
	More   bool
}

func (*Topics) Kind() Kind { return KindTopics }
func (m *Topics) fields(f *codec.Fields) {
	codec.Structs(f, &m.Topics, topicsMax, (*TopicInfo).fields)
	f.Bool(&m.More)
}
