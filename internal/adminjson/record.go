package adminjson

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

// DeadRecord is a parked record or a dead letter.
type DeadRecord struct {
	Topic      string `json:"topic"`
	Partition  uint32 `json:"partition"`
	Offset     int64  `json:"offset"`
	Attempts   uint64 `json:"attempts"`
	Died       string `json:"died"`
	Reason     string `json:"reason"`
	Time       string `json:"time"`
	Publisher  string `json:"publisher"`
	SPKI       string `json:"publisher_spki"`
	DeadLetter string `json:"dead_letter,omitempty"`
	Gone       bool   `json:"gone,omitempty"`
	recordjson.Fields
}

// Scheduled is a record that waits for its time.
type Scheduled struct {
	ID        uint64 `json:"id"`
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Due       string `json:"due"`
	Publisher string `json:"publisher,omitempty"`
	Held      string `json:"held,omitempty"`
	Next      string `json:"next,omitempty"`
}

// ScheduledOf converts a scheduled record.
func ScheduledOf(s *protocol.ScheduledRecord) *Scheduled {
	j := &Scheduled{ID: s.ID, Topic: s.Topic, Partition: s.Partition, Due: s.Due.UTC().Format(time.RFC3339),
		Publisher: s.Publisher, Held: s.Postponed}
	if s.Postponed != "" {
		j.Next = s.Next.UTC().Format(time.RFC3339)
	}
	return j
}

// Reply is the answer of a responder.
type Reply struct {
	recordjson.Fields
	Responder string `json:"responder"`
	SPKI      string `json:"responder_spki"`
	Policy    uint64 `json:"policy_version"`
}
