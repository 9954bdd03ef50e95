package protocol

import (
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file.
const (
	KindSnapshotOpen  Kind = 80 // response: KindSnapshot
	KindSnapshot      Kind = 81
	KindSnapshotRead  Kind = 82 // response: KindSnapshotData
	KindSnapshotData  Kind = 83
	KindSnapshotClose Kind = 84 // response: KindOK
)

var snapshotKinds = []kindInfo{
	requestOf[SnapshotOpen]("SNAPSHOT_OPEN"),
	answerOf[Snapshot]("SNAPSHOT"),
	requestOf[SnapshotRead]("SNAPSHOT_READ"),
	kindOf[SnapshotData]("SNAPSHOT_DATA"),
	requestOf[SnapshotClose]("SNAPSHOT_CLOSE"),
}

// SnapshotOpen opens a snapshot of the whole cluster, which may take seconds. It requires `backup`. The snapshot
// includes everything acknowledged before the request, and nothing acknowledged after the response.
//
// A snapshot holds its disk space until it is closed, its connection ends, or it goes unread for 60 s. A node allows
// two open snapshots, and further requests fail with `limit`.
type SnapshotOpen struct {
	// Public age keys for which the node encrypts the stream, which it then also signs. The default is the recipients of
	// the node's archive, if any. The stream's first bytes show whether it is encrypted.
	Recipients []string `json:"recipients" max:"16,2048"`

	// Accept a snapshot without the records that exist only in tiered storage. Otherwise the request is `invalid` if there
	// are any.
	WithoutTier bool `json:"without_tier"`

	// Accept an unencrypted stream from a node that encrypts its data. Otherwise that is `invalid`.
	AllowPlaintext bool `json:"allow_plaintext"`
}

func (*SnapshotOpen) Kind() Kind { return KindSnapshotOpen }

func (m *SnapshotOpen) AuditDetail() (resource, detail string) {
	var accepted []string
	if m.WithoutTier {
		accepted = append(accepted, "without the tier")
	}
	if m.AllowPlaintext {
		accepted = append(accepted, "plaintext allowed")
	}
	return "snapshot", strings.Join(accepted, ", ")
}

// Snapshot is the response to SNAPSHOT_OPEN.
type Snapshot struct {
	Token   uint64 `json:"token"` // Identifies the snapshot on this connection.
	Index   uint64 `json:"index"` // The snapshot includes everything up to this Raft index.
	Records uint64 `json:"records"`
	Bytes   uint64 `json:"bytes"` // The size of the stored batches. The stream is slightly longer.

	TieredRecords uint64 `json:"tiered_records"` // Records omitted because they exist only in tiered storage.
}

func (*Snapshot) Kind() Kind { return KindSnapshot }

// SnapshotRead returns the next part of a snapshot. It requires `backup`. The parts together form a backup file. The
// request fails with `not_found` if the snapshot is unknown or has ended. If the broker finds corruption, it responds
// with `corrupt` and ends the snapshot.
type SnapshotRead struct {
	Token uint64 `json:"token"`

	// Where the previous part ended. The stream is read once, in order, and any other offset is `invalid`.
	Offset uint64 `json:"offset"`

	// The requested number of bytes. The broker sends at most 524,288, and may send fewer.
	Max uint32 `json:"max"`
}

func (*SnapshotRead) Kind() Kind { return KindSnapshotRead }

// SnapshotData is the response to SNAPSHOT_READ.
type SnapshotData struct {
	Last bool   // This is the final part.
	Data []byte // Empty only with `last`.
}

func (*SnapshotData) Kind() Kind { return KindSnapshotData }
func (m *SnapshotData) fields(f *codec.Fields) {
	f.Bool(&m.Last)
	f.Bin(&m.Data, snapshotBytes)
}

// SnapshotClose ends a snapshot, and is idempotent. It requires `backup`.
type SnapshotClose struct {
	Token uint64 `json:"token"`
}

func (*SnapshotClose) Kind() Kind { return KindSnapshotClose }
