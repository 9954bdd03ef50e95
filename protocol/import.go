package protocol

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. Each request may be repeated after an unknown outcome.
const (
	KindImportBegin     Kind = 176 // response: KindImportBegun
	KindImportBegun     Kind = 177
	KindImportPositions Kind = 178 // response: KindOK
	KindImportPlan      Kind = 179 // response: KindImportPlanned
	KindImportPlanned   Kind = 180
	KindImportAppend    Kind = 181 // response: KindOK
	KindImportEnd       Kind = 182 // response: KindOK
	KindImportAbort     Kind = 183 // response: KindOK
)

var importKinds = []kindInfo{
	requestOf[ImportBegin]("IMPORT_BEGIN"),
	answerOf[ImportBegun]("IMPORT_BEGUN"),
	requestOf[ImportPositions]("IMPORT_POSITIONS"),
	requestOf[ImportPlan]("IMPORT_PLAN"),
	answerOf[ImportPlanned]("IMPORT_PLANNED"),
	kindOf[ImportAppend]("IMPORT_APPEND"),
	requestOf[ImportEnd]("IMPORT_END"),
	requestOf[ImportAbort]("IMPORT_ABORT"),
}

// ImportBegin reserves a topic name for an import, or resumes the import that has the same `source` and `ranges`. It
// fails with `exists` if a topic has the name, and with `conflict` if another import does.
//
// An import fills a hidden topic at given offsets and then gives it its name. `waxwing topic restore` uses it, and
// libraries do not need to. Every step except IMPORT_ABORT requires `import`, `manage` and `publish` on the name, and
// must come from the same identity. Every step can be repeated after an unknown outcome.
type ImportBegin struct {
	Name   string        `json:"name" max:"255"`
	Source ImportSource  `json:"source"`
	Spec   TopicSpec     `json:"spec"`              // Only the partition count and tiering take effect before IMPORT_END.
	Ranges []ImportRange `json:"ranges" max:"4096"` // One entry per partition.

	CreatedMs int64   `json:"created_ms"`          // When the topic was created. 0 means now.
	AddedMs   []int64 `json:"added_ms" max:"4096"` // When each later partition was added.
}

func (*ImportBegin) Kind() Kind { return KindImportBegin }

// AuditDetail implements ChangeRequest.
func (m *ImportBegin) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("topic %s of cluster %s at entry %d", m.Source.Topic, m.Source.Cluster, m.Source.Index)
}

// ImportSource identifies a topic at one entry of a cluster's log. The broker cannot verify it.
type ImportSource struct {
	Cluster string `json:"cluster" max:"128"`
	Index   uint64 `json:"index"` // The entry's Raft index.

	// The running hash at that entry, which distinguishes a cluster's histories.
	Chain uint64 `json:"chain"`

	Topic       string `json:"topic" max:"255"`
	Incarnation uint64 `json:"incarnation"`
}

// ImportRange is the offset range of one partition.
type ImportRange struct {
	From int64 `json:"from"` // The first offset.
	End  int64 `json:"end"`  // The offset after the last record.
}

// ImportBegun is the response to IMPORT_BEGIN.
type ImportBegun struct {
	ID    uint64  `json:"id"`    // The import's ID, which is also the topic's new incarnation.
	Index uint64  `json:"index"` // The Raft entry that reserved the name.
	Done  bool    `json:"done"`  // The import has already ended.
	Next  []int64 `json:"next"`  // The offset at which each partition continues.
}

func (*ImportBegun) Kind() Kind { return KindImportBegun }

// ImportPositions carries one chunk of group positions, in an internal format. Wait for each response before sending
// the next chunk.
type ImportPositions struct {
	Name   string `json:"name" max:"255"`
	ID     uint64 `json:"id"`
	Number uint64 `json:"number"` // The chunk's number, from 0.
	Piece  []byte `json:"piece" max:"524288"`
}

func (*ImportPositions) Kind() Kind { return KindImportPositions }

// ImportPlan reports what IMPORT_END would do. A group's position is restored only if the caller has `manage` on the
// group.
type ImportPlan struct {
	Name string `json:"name" max:"255"`
	ID   uint64 `json:"id"`
}

func (*ImportPlan) Kind() Kind { return KindImportPlan }

// ImportPlanned is the response to IMPORT_PLAN.
type ImportPlanned struct {
	Placed []string     `json:"placed"` // The groups that resume at their offsets.
	Losses []ImportLoss `json:"losses"`
	Others []string     `json:"others"` // Other groups that match the name and start at the first record.
	Hidden uint64       `json:"hidden"` // The number of further such groups that the caller may not see.
	Queue  bool         `json:"queue"`  // The topic was a queue, and all its attachments are restored.
	Digest []byte       `json:"digest"` // Identifies this plan in IMPORT_END.

	// The storage quota on the name that has the least room, or 0 if there is none.
	QuotaBytes uint64 `json:"quota_bytes"`

	QuotaUsed uint64 `json:"quota_used"` // That quota's usage, including what the import has stored.

	// The cluster version is at least 4, so a full queue rejects publishes and deletes nothing.
	QueuesRefuse bool `json:"queues_refuse,omitzero"`
}

func (*ImportPlanned) Kind() Kind { return KindImportPlanned }

// ImportLoss is a group whose position or attachment cannot be restored.
type ImportLoss struct {
	Group  string `json:"group"`
	Reason string `json:"reason"` // A human-readable explanation.
}

// ImportBytes limits the sum of batch.ImportSize in an ImportAppend that has more than one batch.
const ImportBytes = 1 << 20

// ImportAppend appends all its batches to one partition of an import, or none. It skips batches that are already
// stored, and fails with `conflict` if the next batch does not start at the partition's end. Ordering, the window,
// quotas and batch limits are the same as for PUBLISH. Several batches may total 1 MiB, counted uncompressed with 400
// extra bytes each.
//
// When the node's disk is nearly full, the request fails with `overloaded`, and after 10 s with `full` unless the topic
// is tiered. It also fails with `overloaded` while a working archive is so far behind that it could develop a gap.
//
// The broker validates the records and keeps their offsets and times. The caller becomes the publisher, and the
// original publisher moves into an origin with the reason `restored`. A dead letter keeps its origin, whose reason
// gains the prefix `restored: `. Its group lists it only under the old name, and only if the caller has `manage` on
// that group. A group's position is lost if the caller lacked that permission during any append.
type ImportAppend struct {
	Name      string
	ID        uint64
	Partition uint32

	// Stored batches with consecutive offsets. A gap is a batch whose records are all removed.
	Batches []byte
}

func (*ImportAppend) Kind() Kind { return KindImportAppend }
func (m *ImportAppend) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.ID)
	codec.Uint(f, &m.Partition)
	f.BinInPlace(&m.Batches, math.MaxInt32)
}

// ImportEnd atomically gives an imported topic its name, settings and group positions. It fails with `conflict` if
// records are missing or the plan has changed.
type ImportEnd struct {
	Name string    `json:"name" max:"255"`
	ID   uint64    `json:"id"`
	Spec TopicSpec `json:"spec"`

	Digest []byte `json:"digest" max:"32"` // The digest from IMPORT_PLANNED.

	// Accept that existing groups match an import without positions, and receive all its records.
	AllowOthers bool `json:"allow_others"`
}

func (*ImportEnd) Kind() Kind { return KindImportEnd }

// AuditDetail implements ChangeRequest.
func (m *ImportEnd) AuditDetail() (resource, detail string) { return m.Name, describe(&m.Spec, nil) }

// ImportAbort discards any identity's unfinished import and frees its name. It requires `manage`, and fails with
// `conflict` if the import has ended.
type ImportAbort struct {
	Name string `json:"name" max:"255"`

	// 0 selects whichever import has the name, and fails with `not_found` if there is none.
	ID uint64 `json:"id"`
}

func (*ImportAbort) Kind() Kind { return KindImportAbort }

// AuditDetail implements ChangeRequest.
func (m *ImportAbort) AuditDetail() (resource, detail string) { return m.Name, "" }
