package protocol

import (
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindStorageStatus   Kind = 72 // response: KindStorage
	KindStorage         Kind = 73
	KindStorageExtents  Kind = 74 // response: KindExtents
	KindExtents         Kind = 75
	KindStorageVerify   Kind = 76 // response: KindStorageVerified
	KindStorageVerified Kind = 77
	KindStorageScrub    Kind = 78 // response: KindStorageScrubbed
	KindStorageScrubbed Kind = 79
	KindStorageErase    Kind = 85 // response: KindOK
)

var storageKinds = []kindInfo{
	requestOf[StorageStatus]("STORAGE_STATUS"),
	answerOf[Storage]("STORAGE"),
	requestOf[StorageExtents]("STORAGE_EXTENTS"),
	answerOf[Extents]("EXTENTS"),
	requestOf[StorageVerify]("STORAGE_VERIFY"),
	answerOf[StorageVerified]("STORAGE_VERIFIED"),
	requestOf[StorageScrub]("STORAGE_SCRUB"),
	answerOf[StorageScrubbed]("STORAGE_SCRUBBED"),
	requestOf[StorageErase]("STORAGE_ERASE"),
}

// StorageStatus lists the segments on this node's disk, the oldest first. It requires `observe`.
type StorageStatus struct {
	// Not a Raft index here: list the segments after the one whose `last` has this value.
	After uint64 `json:"after"`

	Max uint32 `json:"max"`
}

func (*StorageStatus) Kind() Kind { return KindStorageStatus }

// Storage is the response to STORAGE_STATUS.
type Storage struct {
	Info StorageInfo `json:"info"`
	More bool        `json:"more"`
}

func (*Storage) Kind() Kind { return KindStorage }

// StorageInfo describes the contents of a node's disk.
type StorageInfo struct {
	Node     string        `json:"node"`
	Free     uint64        `json:"free_bytes" doc:"The file system's free space."`
	Total    uint64        `json:"total_bytes"`
	Guard    uint64        `json:"guard_bytes" doc:"The free space below which the node rejects publishes."`
	LogFirst uint64        `json:"log_first" doc:"The first index in the Raft log. 0 if the log is empty."`
	LogLast  uint64        `json:"log_last"`
	Scrub    ScrubInfo     `json:"scrub"`
	Segments []SegmentInfo `json:"segments" doc:"The oldest first."`
	Keys     []KeyInfo     `json:"keys,omitempty" doc:"The keys for encryption at rest, the current one first."`
}

// KeyInfo reports how a node uses one key for encryption at rest.
type KeyInfo struct {
	ID       string `json:"id" doc:"Derived from the key. The ID none stands for unencrypted data."`
	Current  bool   `json:"current" doc:"New data is encrypted with this key."`
	Given    bool   `json:"given" doc:"The key is in the node's key list."`
	Needed   bool   `json:"needed" doc:"The node cannot start without the key."`
	Segments int    `json:"segments" doc:"The number of segments that use the key."`
	RaftLog  bool   `json:"raft_log" doc:"Raft log files use the key."`
}

// SegmentState is a segment's lifecycle state.
type SegmentState string

// States of segments.
const (
	SegmentActive    SegmentState = "active"    // receiving new records
	SegmentSealing   SegmentState = "sealing"   // complete, and being written to disk
	SegmentSealed    SegmentState = "sealed"    // immutable
	SegmentDamaged   SegmentState = "damaged"   // sealed and known to be corrupt; the segment's `error` has details
	SegmentRepairing SegmentState = "repairing" // corrupt, and being fetched from another node
)

// SegmentInfo describes a segment of a node's log. In a stopped node's data directory, the state can also be
// "unsealed": the next start deletes that segment, because the Raft log or other segments contain its records.
type SegmentInfo struct {
	Name       string        `json:"name"`
	Dir        string        `json:"dir" doc:"The segment's directory on the node."`
	State      SegmentState  `json:"state" enum:"active,sealing,sealed,damaged,repairing"`
	First      uint64        `json:"first" doc:"The first segment number covered."`
	Last       uint64        `json:"last" doc:"The last segment number covered. It exceeds first after a merge."`
	From       uint64        `json:"from" doc:"The Raft index of the first entry. 0 until the segment is sealed."`
	Index      uint64        `json:"index" doc:"The Raft index of the last entry. 0 until the segment is sealed."`
	Partitions int           `json:"partitions" doc:"The number of partitions with records in the segment."`
	Values     uint64        `json:"values" doc:"Entries in the segment's Badger database. 0 until it is sealed."`
	Batches    uint64        `json:"batches"`
	Records    uint64        `json:"records"`
	Bytes      uint64        `json:"bytes" doc:"The size of the stored batches."`
	DiskBytes  uint64        `json:"disk_bytes" doc:"The total size of the segment's files."`
	Digest     string        `json:"digest" doc:"A hexadecimal digest of the batches, equal on every node once sealed."`
	Key        string        `json:"key,omitempty" doc:"The ID of the segment's encryption key, if any."`
	Checked    time.Time     `json:"checked,omitzero" doc:"When the segment was last read in full."`
	Error      string        `json:"error" doc:"The corruption found by that check, if any."`
	Files      []SegmentFile `json:"files"`
	Extents    []ExtentInfo  `json:"extents,omitempty" doc:"Only in waxwing storage status --extents."`
}

// SegmentFile is one file of a segment.
type SegmentFile struct {
	Name string `json:"name"`
	Size uint64 `json:"size" doc:"The file's length. Until the segment is sealed, its reserved disk space."`
	CRC  string `json:"crc32c" doc:"In hexadecimal. Empty for files whose batches carry their own checksums."`
}

// StorageExtents lists a segment's offset range in each partition, sorted by partition ID. It requires `observe`, and
// fails with `not_found` if the segment was deleted or merged.
type StorageExtents struct {
	Segment string `json:"segment" max:"64"` // The segment's name.
	From    uint64 `json:"from"`             // The first partition ID to list.
	Max     uint32 `json:"max"`
}

func (*StorageExtents) Kind() Kind { return KindStorageExtents }

// Extents is the response to STORAGE_EXTENTS.
type Extents struct {
	Extents []ExtentInfo `json:"extents"`
	More    bool         `json:"more"`
}

func (*Extents) Kind() Kind { return KindExtents }

// ExtentInfo is the range of one partition's records in a segment.
type ExtentInfo struct {
	Partition uint64    `json:"partition" doc:"The partition ID."`
	Base      int64     `json:"base" doc:"The first offset."`
	Next      int64     `json:"next" doc:"The offset after the last record."`
	Bytes     uint64    `json:"bytes"`
	First     time.Time `json:"first,omitzero" doc:"The append time of the first batch."`
	Last      time.Time `json:"last,omitzero" doc:"The append time of the last batch."`
}

// StorageVerify reads a whole segment and verifies its checksums, which may take a minute. It requires `admin`. A node
// handles one such request at a time, and cancels it when the connection ends. An unsealed segment is only described.
// Corruption is reported in the segment's `error`, not as an ERROR. The request fails with `not_found` if the segment
// was deleted or merged.
type StorageVerify struct {
	Segment        string `json:"segment" max:"64"` // The segment's name.
	BytesPerSecond uint64 `json:"bytes_per_second"` // The maximum read rate. 0 means unlimited.
}

func (*StorageVerify) Kind() Kind { return KindStorageVerify }

func (m *StorageVerify) AuditDetail() (resource, detail string) {
	return fmt.Sprint(m.Segment), ""
}

// StorageVerified is the response to STORAGE_VERIFY.
type StorageVerified struct {
	Segment SegmentInfo `json:"segment"`
}

func (*StorageVerified) Kind() Kind { return KindStorageVerified }

// StorageScrub reports the progress of the scrub. It requires `admin`.
type StorageScrub struct {
	// Start rereading all sealed segments in the background, at the configured rate.
	Start bool `json:"start"`
}

func (*StorageScrub) Kind() Kind { return KindStorageScrub }

func (m *StorageScrub) AuditDetail() (resource, detail string) {
	return "segments", fmt.Sprintf("start %v", m.Start)
}

// StorageScrubbed is the response to STORAGE_SCRUB.
type StorageScrubbed struct {
	Scrub ScrubInfo `json:"scrub"`
}

func (*StorageScrubbed) Kind() Kind { return KindStorageScrubbed }

// StorageErase starts erasing all deleted and expired records from every node's disk. It requires `admin`. A node has
// finished when its `erased` in CLUSTER reaches the response's `applied`.
type StorageErase struct{}

func (*StorageErase) Kind() Kind { return KindStorageErase }

func (*StorageErase) AuditDetail() (resource, detail string) { return "segments", "" }

// ScrubInfo is the progress of a node's scrub, which rereads sealed segments to detect corruption.
type ScrubInfo struct {
	Segment        string    `json:"segment" doc:"The segment being read, if any."`
	Asked          time.Time `json:"asked,omitzero" doc:"When a full pass was last requested since the node started."`
	Oldest         time.Time `json:"oldest,omitzero" doc:"The time of the least recent segment check."`
	Due            uint32    `json:"due" doc:"Sealed segments waiting to be read."`
	DueBytes       uint64    `json:"due_bytes"`
	Sealed         uint32    `json:"sealed"`
	Damaged        uint32    `json:"damaged" doc:"Sealed segments known to be corrupt."`
	BytesPerSecond uint64    `json:"bytes_per_second"`
	IntervalMs     int64     `json:"interval_ms" doc:"How often each segment is read."`
}
