package protocol

import (
	"fmt"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file.
const (
	KindSchedule       Kind = 20 // response: KindScheduled
	KindScheduled      Kind = 21
	KindScheduleList   Kind = 22 // response: KindSchedules
	KindSchedules      Kind = 23
	KindScheduleCancel Kind = 29 // response: KindOK
)

var scheduleKinds = []kindInfo{
	kindOf[Schedule]("SCHEDULE"),
	kindOf[Scheduled]("SCHEDULED"),
	requestOf[ScheduleList]("SCHEDULE_LIST"),
	answerOf[Schedules]("SCHEDULES"),
	requestOf[ScheduleCancel]("SCHEDULE_CANCEL"),
}

// Schedule stores one record and appends it to its partition when it is due. It requires `publish` on the topic, both
// now and at the due time. If the publisher has lost the permission or is revoked by then, the broker holds the record
// and retries later.
type Schedule struct {
	Topic       string
	Partition   uint32
	Incarnation uint64 // The required topic incarnation. 0 accepts any.

	// The due time in log time (Unix ms), at most a year ahead. If it is 0, `delay_ms` applies.
	DueMs int64

	DelayMs  uint64   // The delay from when the broker receives the request.
	Producer [16]byte // As in PUBLISH.
	Epoch    uint64
	Sequence uint64   // Counts all records that this producer has scheduled, in any topic.
	Key      [16]byte // As in PLAIN_PUBLISH.
	Digest   [16]byte // As in PLAIN_PUBLISH.
	Records  []byte   // A blob of one record.
}

func (*Schedule) Kind() Kind { return KindSchedule }
func (m *Schedule) fields(f *codec.Fields) {
	codec.Str(f, &m.Topic, topic.MaxBytes)
	codec.Uint(f, &m.Partition)
	codec.Uint(f, &m.Incarnation)
	f.Int(&m.DueMs)
	codec.Uint(f, &m.DelayMs)
	f.Fixed(m.Producer[:])
	codec.Uint(f, &m.Epoch)
	codec.Uint(f, &m.Sequence)
	f.Fixed(m.Key[:])
	f.Fixed(m.Digest[:])
	f.Bin(&m.Records, math.MaxInt32)
}

// Scheduled is the response to SCHEDULE.
type Scheduled struct {
	ID uint64 // The ID of the scheduled record.

	// The due time. It is 0 for a duplicate whose record was already published or removed.
	DueMs int64

	Duplicate bool // The record was already scheduled.
	Applied   uint64
}

func (*Scheduled) Kind() Kind { return KindScheduled }
func (m *Scheduled) fields(f *codec.Fields) {
	codec.Uint(f, &m.ID)
	f.Int(&m.DueMs)
	f.Bool(&m.Duplicate)
	codec.Uint(f, &m.Applied)
}

// ScheduleList lists the caller's scheduled records in the order in which they were scheduled.
type ScheduleList struct {
	From  uint64 `json:"from"` // The first ID to list.
	Max   uint32 `json:"max"`  // The page size. 0 means 1,000.
	All   bool   `json:"all"`  // List the records of all identities, which requires `admin`.
	After uint64 `json:"after"`
}

func (*ScheduleList) Kind() Kind { return KindScheduleList }

func (m *ScheduleList) AfterIndex() uint64 { return m.After }

// ScheduledRecord is a record that is waiting for its due time.
type ScheduledRecord struct {
	ID        uint64    `json:"id"`
	Topic     string    `json:"topic" doc:"Empty if the topic was deleted, which cancels the record."`
	Partition uint32    `json:"partition"`
	Due       time.Time `json:"due"`
	Created   time.Time `json:"created,omitzero" doc:"When the record was scheduled."`
	Publisher string    `json:"publisher,omitempty"`
	Postponed string    `json:"held,omitempty" doc:"Why the record was not published when it was due."`
	Next      time.Time `json:"next,omitzero" doc:"The time of the next attempt to publish it."`
	Duplicate bool      `json:"duplicate,omitempty" doc:"An earlier attempt scheduled the record. Never set in lists."`
}

// Schedules is the response to SCHEDULE_LIST.
type Schedules struct {
	Records []ScheduledRecord `json:"records"`
	More    bool              `json:"more"`
}

func (*Schedules) Kind() Kind { return KindSchedules }

// ScheduleCancel removes a scheduled record. Canceling another identity's record requires `admin`.
type ScheduleCancel struct {
	ID uint64 `json:"id"`
}

func (*ScheduleCancel) Kind() Kind { return KindScheduleCancel }

func (m *ScheduleCancel) AuditDetail() (resource, detail string) { return fmt.Sprint(m.ID), "" }
