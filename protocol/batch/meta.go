package batch

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Meta is the header of a stored batch. The broker writes every field; clients cannot set any.
type Meta struct {
	Flags         Flags
	Partition     topic.PartitionID
	BaseOffset    topic.Offset // the first offset of the batch
	Count         uint32       // how many offsets the batch covers, including removed records; see Len
	TimeMs        int64        // append time, unix ms, never decreasing within a partition
	MinTTLMs      uint64       // the shortest time to live; 0 if no record has one
	Publisher     string       // the publisher's verified identity
	SPKI          [32]byte     // the SHA-256 of the publisher's public key
	PolicyVersion uint64       // the version of the policy that allowed the publish
	Producer      [16]byte
	Epoch         uint64
	BaseSequence  uint64 // the producer's sequence for BaseOffset
	Origin        *Origin
	MaxEventMs    int64 // with HasEventTime: no record has a later event time
	Removed       Runs  // the offsets whose records compaction has removed, counted from BaseOffset
}

// Origin is where a batch was before the broker moved it. Dead letters, scheduled and restored records have one.
type Origin struct {
	Topic     string
	Partition uint32
	Offset    topic.Offset
	TimeMs    int64
	Publisher string
	SPKI      [32]byte
	Reason    string
	Count     uint64
}

// IsDeadLetterIn reports whether the broker has moved a batch of the named topic there from another topic.
func (m *Meta) IsDeadLetterIn(name topic.Name) bool {
	return m.Origin != nil && m.Origin.Topic != "" && m.Origin.Topic != string(name)
}

// End is the offset after the last record.
func (m *Meta) End() topic.Offset { return m.BaseOffset + topic.Offset(m.Count) }

// Time is the append time.
func (m *Meta) Time() time.Time { return time.UnixMilli(m.TimeMs) }

// Limits of header fields.
const (
	publisherBytesMax = topic.PrincipalBytesMax
	reasonBytesMax    = 1024
)
