package protocol

import (
	"cmp"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindStorageStatus   Kind = 72 // (KindStorage)
	KindStorage         Kind = 73
	KindStorageExtents  Kind = 74 // (KindExtents)
	KindExtents         Kind = 75
	KindStorageVerify   Kind = 76 // (KindStorageVerified)
	KindStorageVerified Kind = 77
	KindStorageScrub    Kind = 78 // (KindStorageScrubbed)
	KindStorageScrubbed Kind = 79
)

var storageKinds = []kindInfo{
	kindOf[StorageStatus]("STORAGE_STATUS"),
	kindOf[Storage]("STORAGE"),
	kindOf[StorageExtents]("STORAGE_EXTENTS"),
	kindOf[Extents]("EXTENTS"),
	kindOf[StorageVerify]("STORAGE_VERIFY"),
	kindOf[StorageVerified]("STORAGE_VERIFIED"),
	kindOf[StorageScrub]("STORAGE_SCRUB"),
	kindOf[StorageScrubbed]("STORAGE_SCRUBBED"),
}

// Limits of the storage messages.
const (
	segmentNameBytes = 64
	pathBytes        = 4096
	segmentsMax      = 1_000
	filesMax         = 1_000
	extentsMax       = 10_000
	segmentFileBytes = 64
	digestBytes      = 32
)

// StorageStatus asks for the segments of this node's log, oldest first: those after number After, at most Max (0 = the
// broker's choice).
type StorageStatus struct {
	After uint64
	Max   uint32
}

func (*StorageStatus) Kind() Kind { return KindStorageStatus }
func (m *StorageStatus) fields(f *codec.Fields) {
	codec.Uint(f, &m.After)
	codec.Uint(f, &m.Max)
}

// Storage answers StorageStatus. More is set if the list continues after the last segment.
type Storage struct {
	Node     string
	Space    StorageSpace
	LogFirst uint64 // raft index of the first entry in the raft log; 0 = it is empty
	LogLast  uint64
	Scrub    ScrubInfo
	Segments []SegmentInfo
	More     bool
}

func (*Storage) Kind() Kind { return KindStorage }
func (m *Storage) fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nameBytes)
	f.Struct(m.Space.fields)
	codec.Uint(f, &m.LogFirst)
	codec.Uint(f, &m.LogLast)
	f.Struct(m.Scrub.fields)
	codec.Structs(f, &m.Segments, segmentsMax, (*SegmentInfo).fields)
	f.Bool(&m.More)
}

// StorageSpace is the file system's space in bytes; publishes are refused while Free is below Guard.
type StorageSpace struct {
	Free, Total, Guard uint64
}

func (s *StorageSpace) fields(f *codec.Fields) {
	codec.Uint(f, &s.Free)
	codec.Uint(f, &s.Total)
	codec.Uint(f, &s.Guard)
}

// SegmentState is the lifecycle state of a segment.
type SegmentState uint8

// States of segments.
const (
	SegmentActive    SegmentState = 1 // being filled
	SegmentSealing   SegmentState = 2 // complete, but not sealed yet
	SegmentSealed    SegmentState = 3 // immutable
	SegmentDamaged   SegmentState = 4 // sealed, and known to be damaged: Error says how
	SegmentRepairing SegmentState = 5 // damaged, and being fetched from another node
)

var segmentStateNames = map[SegmentState]string{SegmentActive: "active", SegmentSealing: "sealing",
	SegmentSealed: "sealed", SegmentDamaged: "damaged", SegmentRepairing: "repairing"}

func (s SegmentState) String() string {
	return cmp.Or(segmentStateNames[s], fmt.Sprintf("state %d", uint8(s)))
}

// SegmentInfo describes a segment.
type SegmentInfo struct {
	Name       string
	Dir        string
	State      SegmentState
	First      uint64 // first and last segment number that it covers
	Last       uint64
	From       uint64 // raft index of its first entry; 0 = not sealed yet
	Index      uint64 // raft index of its last entry; 0 = not sealed yet
	Partitions uint32
	Values     uint64
	Batches    uint64
	Records    uint64
	Bytes      uint64 // of stored batches
	DiskBytes  uint64
	Digest     string    // of its batches, whatever their order, hex; the same on every replica
	Checked    time.Time // when it was last read completely; zero = never
	Error      string    // what that found; "" = nothing
	Files      []SegmentFile
}

func (s *SegmentInfo) fields(f *codec.Fields) {
	codec.Str(f, &s.Name, segmentNameBytes)
	f.Text(&s.Dir, pathBytes)
	codec.Uint(f, &s.State)
	codec.Uint(f, &s.First)
	codec.Uint(f, &s.Last)
	codec.Uint(f, &s.From)
	codec.Uint(f, &s.Index)
	codec.Uint(f, &s.Partitions)
	codec.Uint(f, &s.Values)
	codec.Uint(f, &s.Batches)
	codec.Uint(f, &s.Records)
	codec.Uint(f, &s.Bytes)
	codec.Uint(f, &s.DiskBytes)
	codec.Str(f, &s.Digest, digestBytes)
	f.Time(&s.Checked)
	f.Text(&s.Error, textBytes)
	codec.Structs(f, &s.Files, filesMax, (*SegmentFile).fields)
}

// SegmentFile is one file of a segment.
type SegmentFile struct {
	Name string
	Size uint64
	Sum  uint32 // CRC-32C; 0 = not kept: batches carry their own
}

func (r *SegmentFile) fields(f *codec.Fields) {
	codec.Str(f, &r.Name, segmentFileBytes)
	codec.Uint(f, &r.Size)
	codec.Uint(f, &r.Sum)
}

// StorageExtents asks what a segment holds of each partition, by partition id, from id From on.
type StorageExtents struct {
	Segment string
	From    uint64
	Max     uint32
}

func (*StorageExtents) Kind() Kind { return KindStorageExtents }
func (m *StorageExtents) fields(f *codec.Fields) {
	codec.Str(f, &m.Segment, segmentNameBytes)
	codec.Uint(f, &m.From)
	codec.Uint(f, &m.Max)
}

// Extents answers StorageExtents. More is set when the list goes on.
type Extents struct {
	Extents []ExtentInfo
	More    bool
}

func (*Extents) Kind() Kind { return KindExtents }
func (m *Extents) fields(f *codec.Fields) {
	codec.Structs(f, &m.Extents, extentsMax, (*ExtentInfo).fields)
	f.Bool(&m.More)
}

// ExtentInfo is what a segment holds of one partition: records Base to Next-1.
type ExtentInfo struct {
	Partition uint64
	Base      int64
	Next      int64
	Bytes     uint64
	First     time.Time // append times of the first and the last batch
	Last      time.Time
}

func (e *ExtentInfo) fields(f *codec.Fields) {
	codec.Uint(f, &e.Partition)
	f.Int(&e.Base)
	f.Int(&e.Next)
	codec.Uint(f, &e.Bytes)
	f.Time(&e.First)
	f.Time(&e.Last)
}

// StorageVerify asks the node to read a whole segment and compare it with its checksums, at most at BytesPerSecond (0 =
// no limit). The node handles one such request at a time, and cancels it when its connection ends.
type StorageVerify struct {
	Segment        string
	BytesPerSecond uint64
}

func (*StorageVerify) Kind() Kind { return KindStorageVerify }
func (m *StorageVerify) fields(f *codec.Fields) {
	codec.Str(f, &m.Segment, segmentNameBytes)
	codec.Uint(f, &m.BytesPerSecond)
}

func (m *StorageVerify) AuditDetail() (resource, detail string) {
	return fmt.Sprint(m.Segment), ""
}

// StorageVerified answers StorageVerify.
type StorageVerified struct{ Segment SegmentInfo }

func (*StorageVerified) Kind() Kind               { return KindStorageVerified }
func (m *StorageVerified) fields(f *codec.Fields) { f.Struct(m.Segment.fields) }

// StorageScrub asks how far the scrub is. With Start every sealed segment is due now, and is read again in the
// background at the configured rate.
type StorageScrub struct{ Start bool }

func (*StorageScrub) Kind() Kind               { return KindStorageScrub }
func (m *StorageScrub) fields(f *codec.Fields) { f.Bool(&m.Start) }

func (m *StorageScrub) AuditDetail() (resource, detail string) {
	return "segments", fmt.Sprintf("start %v", m.Start)
}

// StorageScrubbed answers StorageScrub.
type StorageScrubbed struct{ Scrub ScrubInfo }

func (*StorageScrubbed) Kind() Kind               { return KindStorageScrubbed }
func (m *StorageScrubbed) fields(f *codec.Fields) { f.Struct(m.Scrub.fields) }

// ScrubInfo is the progress of the scrub.
type ScrubInfo struct {
	Segment        string    // being read; "" = none
	Asked          time.Time // when a pass was asked for; zero = never since the start
	Oldest         time.Time // of the last checks; zero = nothing is sealed
	Due            uint32    // sealed segments that wait to be read
	DueBytes       uint64
	Sealed         uint32
	Damaged        uint32
	BytesPerSecond uint64
	Interval       time.Duration
}

func (s *ScrubInfo) fields(f *codec.Fields) {
	codec.Str(f, &s.Segment, segmentNameBytes)
	f.Time(&s.Asked)
	f.Time(&s.Oldest)
	codec.Uint(f, &s.Due)
	codec.Uint(f, &s.DueBytes)
	codec.Uint(f, &s.Sealed)
	codec.Uint(f, &s.Damaged)
	codec.Uint(f, &s.BytesPerSecond)
	f.Duration(&s.Interval)
}
