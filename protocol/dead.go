package protocol

import (
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindDeadList    Kind = 92 // response: KindDeadRecords
	KindDeadRecords Kind = 93
	KindDeadSettle  Kind = 94 // response: KindDeadRecords
)

var deadKinds = []kindInfo{
	requestOf[DeadList]("DEAD_LIST"),
	answerOf[DeadRecords]("DEAD_RECORDS"),
	requestOf[DeadSettle]("DEAD_SETTLE"),
}

// DeadList lists a group's dead records. It requires `consume` on the group, on each record's topic and, for dead
// letters, on the dead-letter topic. Other records are omitted. A page may be empty even though more pages follow.
type DeadList struct {
	Group  string `json:"group" max:"255"`
	ID     uint64 `json:"id"`     // The partition ID from the previous response, or 0 for the first page.
	Offset int64  `json:"offset"` // The offset from the previous response.
	Max    uint32 `json:"max"`    // The page size. 0 means 1,000.
	Bodies bool   `json:"bodies"` // Include the encoded records.
	After  uint64 `json:"after"`
}

func (*DeadList) Kind() Kind { return KindDeadList }

func (m *DeadList) AfterIndex() uint64 { return m.After }

// DeadRecord is a record that a group has given up on, because it was delivered too often or a member rejected it. It
// is either parked in its topic or copied to the group's dead-letter topic.
type DeadRecord struct {
	Topic         string    `json:"topic" doc:"The topic, partition and offset identify the original record."`
	Partition     uint32    `json:"partition"`
	Offset        int64     `json:"offset"`
	Attempts      uint64    `json:"attempts" doc:"The number of deliveries."`
	Died          time.Time `json:"died"`
	Reason        string    `json:"reason"`
	Published     time.Time `json:"time,omitzero" doc:"The append time. Absent if compaction removed the parked record."`
	Publisher     string    `json:"publisher"`
	PublisherSPKI string    `json:"publisher_spki" doc:"The SHA-256 of the publisher's public key, in hexadecimal."`

	DeadLetterTopic string `json:"dead_letter,omitempty" doc:"The topic that holds the copy. Absent for a parked record."`

	Gone bool `json:"gone,omitempty" doc:"Replay is impossible: the record was deleted, or the group left its topic."`

	Item    DeadItem `json:"-" msgpack:"item"`   // Identifies the record in DEAD_SETTLE.
	Encoded []byte   `json:"-" msgpack:"record"` // The encoded record, if `bodies` was set.
}

// DeadRecords is the response to DEAD_LIST and DEAD_SETTLE.
type DeadRecords struct {
	Applied uint64       `json:"applied"` // 0 for DEAD_LIST.
	Count   uint64       `json:"count"`   // For DEAD_SETTLE, the number of records replayed or purged.
	Records []DeadRecord `json:"records"`
	Hidden  bool         `json:"hidden"` // The list omits topics that the caller may not consume.
	More    bool         `json:"more"`   // The list continues at `id` and `offset`.
	ID      uint64       `json:"id"`     // A partition ID.
	Offset  int64        `json:"offset"`

	// For DEAD_LIST, the group's ID, which changes if the group is recreated. Brokers up to 0.2.0 omit it.
	GroupID uint64 `json:"group_id"`

	// For a purge check, a human-readable summary of what is deleted and what remains.
	Lines []string `json:"lines"`

	Readable uint64 `json:"readable"` // For a purge, how many of the dead letters remain in their topic.
}

func (*DeadRecords) Kind() Kind { return KindDeadRecords }

// What to do with dead records.
const (
	DeadReplay     uint8 = 1 // they are delivered again, to this group alone
	DeadPurge      uint8 = 2 // they are forgotten
	DeadCheckPurge uint8 = 3 // nothing changes, but the request fails as DeadPurge would
)

// DeadItem identifies a dead record.
type DeadItem struct {
	ID               uint64 `json:"id"` // The partition ID, or 0 if the topic was deleted or recreated.
	Offset           int64  `json:"offset"`
	DeadLetterID     uint64 `json:"dead_letter_id"` // The dead letter's partition ID, or 0 for a parked record.
	DeadLetterOffset int64  `json:"dead_letter_offset"`
}

// DeadSettle replays or purges dead records, and is idempotent. It requires `manage` on the group, and purging dead
// letters also requires it on their topic. From cluster version 4, a purge keeps dead letters that another group has
// yet to consume.
type DeadSettle struct {
	Group string `json:"group" max:"255"`

	// 1 replays the records to this group only, and 2 purges them. 3 is a dry run of a purge, which brokers up to 0.2.0
	// reject as `invalid`.
	Op uint8 `json:"op"`

	Items []DeadItem `json:"items" max:"1000"` // At least one.
}

func (*DeadSettle) Kind() Kind { return KindDeadSettle }

func (m *DeadSettle) AuditDetail() (resource, detail string) {
	return m.Group, fmt.Sprintf("%s, %d places", deadLetterActions[m.Op], len(m.Items))
}

var deadLetterActions = map[uint8]string{DeadReplay: "replay", DeadPurge: "purge", DeadCheckPurge: "check purge"}
