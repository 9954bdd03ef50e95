package protocol

import (
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindRecordGet      Kind = 136 // response: KindRecordStatus
	KindRecordStatus   Kind = 137
	KindRecordChange   Kind = 138 // response: KindRecordsChanged
	KindRecordsChanged Kind = 139
)

var recordStatusKinds = []kindInfo{
	requestOf[RecordGet]("RECORD_GET"),
	answerOf[RecordStatus]("RECORD_STATUS"),
	requestOf[RecordChange]("RECORD_CHANGE"),
	answerOf[RecordsChanged]("RECORDS_CHANGED"),
}

// RecordGroupsMax is the most groups in a RecordStatus.
const RecordGroupsMax = 100

// RecordGet reports the state of one record in each group. It requires any permission on the topic, and fails with
// `not_found` if the offset never existed. Before cluster version 4, it fails with `conflict` if a native group has not
// settled the record.
type RecordGet struct {
	Topic     string `json:"topic" max:"255"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	After     uint64 `json:"after"`
}

// Kind implements Message.
func (*RecordGet) Kind() Kind { return KindRecordGet }

// AfterIndex returns the log index that the node must have applied.
func (m *RecordGet) AfterIndex() uint64 { return m.After }

// RecordStatus is the response to RECORD_GET.
type RecordStatus struct {
	Groups []RecordInGroup `json:"groups" doc:"The groups that the caller may describe, by name."`
	More   bool            `json:"more" doc:"The list was truncated at 100 groups."`
}

// Kind implements Message.
func (*RecordStatus) Kind() Kind { return KindRecordStatus }

// RecordState is a record's state in one group. Later releases may add states.
type RecordState string

// States of a record.
const (
	RecordWaiting  RecordState = "waiting"
	RecordRunning  RecordState = "running"
	RecordRetrying RecordState = "retrying"
	RecordFinished RecordState = "finished"
	RecordDead     RecordState = "dead"
	RecordExpired  RecordState = "expired"
	RecordSkipped  RecordState = "skipped" // The group's filters or start position excluded the record.
	RecordLost     RecordState = "lost"    // The record was deleted before the group finished it.

	// The group is done with the record, but keeps no per-record history, and its counters fit more than one of the
	// states above.
	RecordSettled RecordState = "settled"
)

// RecordInGroup is the state of a record in one group.
type RecordInGroup struct {
	Group    string      `json:"group"`
	Kafka    bool        `json:"kafka" doc:"A Kafka group tracks only whether the offset is committed."`
	State    RecordState `json:"state" doc:"waiting, running, retrying, finished, dead, expired, skipped, lost, settled."`
	Detail   string      `json:"detail,omitempty" doc:"A human-readable explanation of the state."`
	Attempts uint64      `json:"attempts" doc:"Counted deliveries, including a running one. 0 for a finished record."`
	Error    string      `json:"error,omitempty" doc:"Why the last delivery failed. Shown only to the group's consumers."`
	Time     time.Time   `json:"time,omitzero" doc:"When the record started running, will be retried, died or expired."`

	Identity string `json:"identity,omitempty" doc:"The identity of the worker that is running the record."`
	Address  string `json:"address,omitempty" doc:"The worker's address."`
	Node     string `json:"node,omitempty" doc:"The node to which the worker is connected."`
}

// Operations of RecordChange.
const (
	RecordRetry    uint8 = 1 // end the delay of a retry or a postponement
	RecordSetAside uint8 = 2 // make the record dead
)

// RecordChange retries or sets aside records of a native group. It requires cluster version 4, `manage` on the group,
// and any permission on the topic (`consume` or `manage` on a queue). A single record that is running or settled fails
// with `conflict`. A repeat can affect records that have failed again, so a client SHOULD report a lost response as an
// unknown outcome.
type RecordChange struct {
	Group string `json:"group" max:"255"`

	// 1 ends the delay of a retry or postponement, and 2 makes the record dead.
	Op uint8 `json:"op"`

	All bool `json:"all"` // Select all failed records that await a retry. `topic` is then empty.

	Topic     string `json:"topic" max:"255"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
}

// Kind implements Message.
func (*RecordChange) Kind() Kind { return KindRecordChange }

// AuditDetail implements ChangeRequest.
func (m *RecordChange) AuditDetail() (resource, detail string) {
	action := map[uint8]string{RecordRetry: "retry", RecordSetAside: "set aside"}[m.Op]
	if m.All {
		return m.Group, action + " all retries"
	}
	return m.Group, fmt.Sprintf("%s %s/%d@%d", action, m.Topic, m.Partition, m.Offset)
}

// RecordsChanged is the response to RECORD_CHANGE.
type RecordsChanged struct {
	Applied uint64 `json:"applied"`
	Count   uint64 `json:"count"` // The number of changed records, which excludes running ones.
}

// Kind implements Message.
func (*RecordsChanged) Kind() Kind { return KindRecordsChanged }
