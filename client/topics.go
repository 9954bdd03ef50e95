package client

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TopicSpec are the settings of a topic. For the Max fields 0 means unlimited.
type TopicSpec struct {
	Partitions uint32 // 0 means 1
	MaxAge     time.Duration
	MaxBytes   uint64
	MaxRecords uint64

	// Compact keeps only the latest record of each key; see Table. Records need a key and can have no time to live.
	// MaxAge and MaxBytes still delete the oldest keys. MaxRecords must be 0, and partitions cannot grow.
	Compact bool
	// MinAge is the age at which a record may replace older ones: a reader that lags less sees every record.
	MinAge time.Duration
	// TombstoneAge is the least time that a tombstone outlives the older records of its key. 0 means a day.
	TombstoneAge time.Duration
}

// TopicChange says what Alter changes; nil fields stay as they are. Partitions may
// only grow, and keys then move to other partitions.
type TopicChange struct {
	Partitions *uint32
	MaxAge     *time.Duration
	MaxBytes   *uint64
	MaxRecords *uint64

	Compact      *bool
	MinAge       *time.Duration
	TombstoneAge *time.Duration
}

// PartitionInfo is the range of one partition: its records have offsets from Low up
// to, not including, Next.
type PartitionInfo = protocol.PartitionInfo

// TopicInfo describes a topic.
type TopicInfo struct {
	Name        string
	Incarnation uint64 // tells topics of the same name apart
	Created     time.Time
	CreatedBy   string
	Spec        TopicSpec
	Partitions  []PartitionInfo
}

// Topics manages topics. Get it from Client.Topics.
type Topics struct {
	c     *Client
	local bool
}

// Topics returns the part of the client that manages topics.
func (c *Client) Topics() *Topics { return &Topics{c: c} }

// Local returns a Topics whose Get and List read the state of the connected node. That may lag behind the leader, but
// includes everything this client has seen. By default they show all changes and records that were acknowledged to any
// client before the call. That costs a round trip to the leader and from there to a majority; without a majority the
// error is ErrNoQuorum.
func (t *Topics) Local() *Topics { return &Topics{t.c, true} }

// Create creates a topic. If it exists, the error is ErrExists.
func (t *Topics) Create(ctx context.Context, name string, spec TopicSpec) (TopicInfo, error) {
	info, _, err := t.create(ctx, &protocol.TopicCreate{Name: name}, spec, once)
	return info, err
}

// CreateIfMissing creates a topic unless it exists, whatever its settings, and says
// whether it did.
func (t *Topics) CreateIfMissing(ctx context.Context, name string, spec TopicSpec) (TopicInfo, bool, error) {
	return t.create(ctx, &protocol.TopicCreate{Name: name, IfNotExists: true}, spec, again)
}

func (t *Topics) create(ctx context.Context, m *protocol.TopicCreate, spec TopicSpec, r repeat) (TopicInfo, bool,
	error) {
	if err := spec.check("create topic", m.Name); err != nil {
		return TopicInfo{}, false, err
	}
	m.Spec = spec.wire()
	answer, err := call[*protocol.Topic](ctx, t.c, "create topic", m.Name, r, m)
	if err != nil {
		return TopicInfo{}, false, err
	}
	return topicInfo(&answer.Info), answer.Created, nil
}

// Get describes one topic; see Local.
func (t *Topics) Get(ctx context.Context, name string) (TopicInfo, error) {
	m := &protocol.TopicGet{Name: name, After: t.c.after(t.local)}
	answer, err := call[*protocol.Topic](ctx, t.c, "get topic", name, again, m)
	if err != nil {
		return TopicInfo{}, err
	}
	return topicInfo(&answer.Info), nil
}

// List iterates over the topics that match the pattern and that the caller may see, in name order, a page at a time.
// The pattern ">" matches all. An error ends it.
func (t *Topics) List(ctx context.Context, pattern string) iter.Seq2[TopicInfo, error] {
	return func(yield func(TopicInfo, error) bool) {
		from := ""
		for more := true; more; {
			m := &protocol.TopicList{Pattern: pattern, From: from, After: t.c.after(t.local)}
			page, err := call[*protocol.Topics](ctx, t.c, "list topics", pattern, again, m)
			if err != nil {
				yield(TopicInfo{}, err)
				return
			}
			for i := range page.Topics {
				from = page.Topics[i].Name
				if !yield(topicInfo(&page.Topics[i]), nil) {
					return
				}
			}
			more = page.More && len(page.Topics) > 0
		}
	}
}

// Alter changes settings and returns the topic as it is then.
func (t *Topics) Alter(ctx context.Context, name string, change TopicChange) (TopicInfo, error) {
	var spec TopicSpec
	m := &protocol.TopicAlter{Name: name}
	m.Mask |= alter(&spec.Partitions, change.Partitions, protocol.AlterPartitions)
	m.Mask |= alter(&spec.MaxAge, change.MaxAge, protocol.AlterMaxAge)
	m.Mask |= alter(&spec.MaxBytes, change.MaxBytes, protocol.AlterMaxBytes)
	m.Mask |= alter(&spec.MaxRecords, change.MaxRecords, protocol.AlterMaxRecords)
	m.Mask |= alter(&spec.Compact, change.Compact, protocol.AlterCompact)
	m.Mask |= alter(&spec.MinAge, change.MinAge, protocol.AlterMinAge)
	m.Mask |= alter(&spec.TombstoneAge, change.TombstoneAge, protocol.AlterTombstoneAge)
	if err := spec.check("alter topic", name); err != nil {
		return TopicInfo{}, err
	}
	m.Spec = spec.wire()
	answer, err := call[*protocol.Topic](ctx, t.c, "alter topic", name, again, m)
	if err != nil {
		return TopicInfo{}, err
	}
	return topicInfo(&answer.Info), nil
}

// alter copies a setting and returns its bit of the mask, unless the change is nil.
func alter[T any](setting, change *T, bit uint8) uint8 {
	if change == nil {
		return 0
	}
	*setting = *change
	return bit
}

// Delete removes a topic and its records.
func (t *Topics) Delete(ctx context.Context, name string) error {
	return t.c.change(ctx, "delete topic", name, once, &protocol.TopicDelete{Name: name})
}

// settingMax is the largest number that a topic's setting can have.
const settingMax = 1<<63 - 1

// check reports settings that no topic can have.
func (s TopicSpec) check(op, name string) error {
	var text string
	switch {
	case s.MaxAge < 0, s.MaxAge > 0 && s.MaxAge < time.Millisecond:
		text = fmt.Sprintf("a maximum age of %v; give at least 1ms, or 0 for no limit", s.MaxAge)
	case s.MinAge < 0:
		text = fmt.Sprintf("a minimum age of %v; it must not be negative", s.MinAge)
	case s.TombstoneAge < 0, s.TombstoneAge > 0 && s.TombstoneAge < time.Millisecond:
		text = fmt.Sprintf("a tombstone age of %v; give at least 1ms, or 0 for a day", s.TombstoneAge)
	case s.MaxBytes > settingMax:
		text = fmt.Sprintf("a maximum of %d bytes; give at most %d, or 0 for no limit", s.MaxBytes, int64(settingMax))
	case s.MaxRecords > settingMax:
		text = fmt.Sprintf("a maximum of %d records; give at most %d, or 0 for no limit", s.MaxRecords, int64(settingMax))
	default:
		return nil
	}
	return &RejectedError{Op: op, Resource: name, Code: protocol.CodeInvalid, Text: text}
}

func (s TopicSpec) wire() protocol.TopicSpec {
	return protocol.TopicSpec{
		Partitions: s.Partitions, MaxAgeMs: uint64(s.MaxAge.Milliseconds()),
		MaxBytes: s.MaxBytes, MaxRecords: s.MaxRecords, Compact: s.Compact,
		MinAgeMs: uint64(s.MinAge.Milliseconds()), TombstoneAgeMs: uint64(s.TombstoneAge.Milliseconds()),
	}
}

func topicInfo(m *protocol.TopicInfo) TopicInfo {
	return TopicInfo{
		Name: m.Name, Incarnation: m.Incarnation,
		Created: when(m.CreatedMs), CreatedBy: m.CreatedBy,
		Spec: TopicSpec{
			Partitions: m.Spec.Partitions, MaxAge: codec.DurationOf(m.Spec.MaxAgeMs),
			MaxBytes: m.Spec.MaxBytes, MaxRecords: m.Spec.MaxRecords, Compact: m.Spec.Compact,
			MinAge: codec.DurationOf(m.Spec.MinAgeMs), TombstoneAge: codec.DurationOf(m.Spec.TombstoneAgeMs),
		},
		Partitions: m.Partitions,
	}
}
