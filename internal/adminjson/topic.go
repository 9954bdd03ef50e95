package adminjson

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Topic is a topic with its settings.
type Topic struct {
	Name           string      `json:"name"`
	Incarnation    uint64      `json:"incarnation"`
	Created        string      `json:"created"`
	CreatedBy      string      `json:"created_by"`
	MaxAge         string      `json:"max_age"` // "" = unlimited
	MaxAgeMs       int64       `json:"max_age_ms"`
	MaxBytes       uint64      `json:"max_bytes"`
	MaxRecords     uint64      `json:"max_records"`
	Compact        bool        `json:"compact"`
	MinAgeMs       int64       `json:"min_age_ms"`
	TombstoneAgeMs int64       `json:"tombstone_age_ms"`
	Records        int64       `json:"records"` // including those that compaction has removed
	Partitions     []Partition `json:"partitions"`
}

// Partition has the offsets from Low up to, not including, Next.
type Partition struct {
	Partition int    `json:"partition"`
	ID        uint64 `json:"id"`
	Low       int64  `json:"low"`
	Next      int64  `json:"next"`
}

// Complete sets the partitions, and the fields that follow from others.
func (t *Topic) Complete(partitions []protocol.PartitionInfo) {
	if t.MaxAgeMs > 0 {
		t.MaxAge = codec.DurationOf(uint64(t.MaxAgeMs)).String()
	}
	t.Partitions = []Partition{}
	for _, p := range partitions {
		t.Partitions = append(t.Partitions, Partition{int(p.Partition), p.ID, p.Low, p.Next})
		t.Records += p.Next - p.Low
	}
}
