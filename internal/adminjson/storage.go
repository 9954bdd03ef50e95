package adminjson

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Storage is what a node has on its disk.
type Storage struct {
	Node     string    `json:"node"`
	Free     uint64    `json:"free_bytes"`
	Total    uint64    `json:"total_bytes"`
	Guard    uint64    `json:"guard_bytes"`
	LogFirst uint64    `json:"log_first"`
	LogLast  uint64    `json:"log_last"`
	Scrub    Scrub     `json:"scrub"`
	Segments []Segment `json:"segments"`
}

// Segment is a part of a node's log.
type Segment struct {
	Name string `json:"name"`
	Dir  string `json:"dir"`
	// active, sealing, sealed, damaged, repairing; of a stopped node also unsealed
	State      string   `json:"state"`
	First      uint64   `json:"first"` // First and Last are the rotations that it covers
	Last       uint64   `json:"last"`
	From       uint64   `json:"from"` // raft indexes; 0 = not sealed
	Index      uint64   `json:"index"`
	Partitions int      `json:"partitions"`
	Batches    uint64   `json:"batches"` // 0 = not sealed
	Records    uint64   `json:"records"`
	Bytes      uint64   `json:"bytes"`
	DiskBytes  uint64   `json:"disk_bytes"`
	Digest     string   `json:"digest"`
	Checked    string   `json:"checked"`
	Error      string   `json:"error"`
	Files      []File   `json:"files"`
	Extents    []Extent `json:"extents,omitempty"` // with --extents
}

// File is a file of a segment.
type File struct {
	Name string `json:"name"`
	Size uint64 `json:"size"`
	CRC  string `json:"crc32c"` // "" = none: batches have their own
}

// Extent is what a segment holds of one partition.
type Extent struct {
	Partition uint64 `json:"partition"` // id
	Base      int64  `json:"base"`
	Next      int64  `json:"next"`
	Bytes     uint64 `json:"bytes"`
	First     string `json:"first"` // append times
	Last      string `json:"last"`
}

// FormatCRC returns "" for a file without a checksum.
func FormatCRC(sum uint32) string {
	if sum == 0 {
		return ""
	}
	return fmt.Sprintf("%08x", sum)
}

// SegmentOf converts a segment.
func SegmentOf(s *protocol.SegmentInfo) Segment {
	j := Segment{Name: s.Name, Dir: s.Dir, State: s.State.String(), First: s.First, Last: s.Last, From: s.From,
		Index: s.Index, Partitions: int(s.Partitions), Batches: s.Batches, Records: s.Records,
		Bytes: s.Bytes, DiskBytes: s.DiskBytes, Digest: s.Digest, Checked: FormatTime(s.Checked), Error: s.Error,
		Files: []File{}}
	for _, f := range s.Files {
		j.Files = append(j.Files, File{f.Name, f.Size, FormatCRC(f.Sum)})
	}
	return j
}

// Scrub is the progress of a node's scrub.
type Scrub struct {
	Segment        string `json:"segment"` // being read
	Asked          string `json:"asked"`
	Oldest         string `json:"oldest"`
	Due            uint32 `json:"due"`
	DueBytes       uint64 `json:"due_bytes"`
	Sealed         uint32 `json:"sealed"`
	Damaged        uint32 `json:"damaged"`
	BytesPerSecond uint64 `json:"bytes_per_second"`
	IntervalMs     int64  `json:"interval_ms"`
}

// ScrubOf converts the progress of a scrub.
func ScrubOf(s *protocol.ScrubInfo) Scrub {
	return Scrub{s.Segment, FormatTime(s.Asked), FormatTime(s.Oldest), s.Due, s.DueBytes, s.Sealed,
		s.Damaged, s.BytesPerSecond, s.Interval.Milliseconds()}
}

// ExtentOf converts an extent.
func ExtentOf(e *protocol.ExtentInfo) Extent {
	return Extent{e.Partition, e.Base, e.Next, e.Bytes, FormatTime(e.First), FormatTime(e.Last)}
}
