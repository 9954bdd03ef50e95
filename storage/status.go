package storage

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// State is the state of a segment.
type State string

// States. StateUnsealed only occurs in the folder of a stopped node.
const (
	StateActive   State = "active"   // new batches are written to it
	StateSealing  State = "sealing"  // complete, but not sealed yet
	StateSealed   State = "sealed"   // immutable
	StateUnsealed State = "unsealed" // not part of the log: the raft log or other segments have its records
	StateCorrupt  State = "damaged"  // its file SEALED is damaged, so it is not part of the log
)

// SegmentStatus describes a segment.
type SegmentStatus struct {
	Name        string
	Dir         string
	State       State
	First, Last uint64 // numbers of the segments that it was merged from
	From, Index uint64 // raft indexes of its first and last entry; 0 = not sealed yet
	Contents    Contents
	Extents     Extents
	Files       []File
	Key         keyring.ID
	Checked     time.Time // when it was last checked; zero = not sealed
	Error       string    // damage found by the last check; "" = none
	Repairing   bool      // its records are being fetched from another node
}

// Info describes the segment to an administrator.
func (s *SegmentStatus) Info() protocol.SegmentInfo {
	const filesMax = 1_000
	contents := &s.Contents
	info := protocol.SegmentInfo{
		Name:       s.Name,
		Dir:        s.Dir,
		State:      protocol.SegmentState(s.State),
		First:      s.First,
		Last:       s.Last,
		From:       s.From,
		Index:      s.Index,
		Partitions: s.Extents.Len(),
		Values:     contents.Values,
		Batches:    contents.Batches,
		Records:    contents.Records,
		Bytes:      contents.Bytes,
		DiskBytes:  uint64(s.DiskBytes()),
		Checked:    s.Checked.UTC(),
		Error:      s.Error,
		Files:      []protocol.SegmentFile{},
	}
	if s.Key != (keyring.ID{}) {
		info.Key = s.Key.String()
	}
	if s.State == StateSealed { // only a sealed segment has a digest
		info.Digest = contents.Digest.String()
	}

	switch {
	case s.State == StateSealed && s.Repairing:
		info.State = protocol.SegmentRepairing
	case s.Error != "":
		info.State = protocol.SegmentDamaged
	}

	for _, f := range s.Files[:min(len(s.Files), filesMax)] {
		file := protocol.SegmentFile{Name: f.Name, Size: uint64(f.Size)}
		if f.Sum != 0 { // value logs and the files of unsealed segments have no checksum
			file.CRC = fmt.Sprintf("%08x", f.Sum)
		}
		info.Files = append(info.Files, file)
	}
	return info
}

// DiskBytes returns the total size of the segment's files.
func (s *SegmentStatus) DiskBytes() int64 { return sizeOf(s.Files) }

func (s *Summary) diskBytes() int64 { return sizeOf(s.Files) }

func sizeOf(files []File) (n int64) {
	for _, f := range files {
		n += f.Size
	}
	return n
}

// statusOf describes a segment of a running log.
func (l *Log) statusOf(s *segment) SegmentStatus {
	st := s.status()
	if list := l.set.segments(); st.State == StateSealing && s == list[len(list)-1] {
		st.State = StateActive
	}
	if st.State == StateSealed {
		f := l.Scrubber.finding(s)
		st.Checked = f.checked
		st.Error = f.damage
		st.Repairing = f.repairing
	}
	return st
}

// status describes a segment without the results of checks. It reports any unsealed segment as StateSealing.
func (s *segment) status() SegmentStatus {
	st := SegmentStatus{Name: s.name(), Dir: s.dir, State: StateSealing, First: s.First, Last: s.Last,
		Key: s.cipher().Key()}
	summary := s.summary.Load()
	if summary == nil {
		s.each(func(e Extent) {
			st.Extents.list = append(st.Extents.list, e)
			st.Contents.Bytes += e.Bytes
			st.Contents.Records += uint64(e.Next - e.Base)
		})
		slices.SortFunc(st.Extents.list, func(a, b Extent) int { return cmp.Compare(a.Partition, b.Partition) })
		st.Files = filesNow(s.dir)
		return st
	}

	st.State = StateSealed
	st.From = summary.From
	st.Index = summary.End.Index
	st.Contents = summary.Contents
	st.Extents = summary.Extents
	st.Files = summary.Files
	return st
}

// filesNow lists the files of an unsealed segment. They may change at any time. They are sparse, so Size is their disk
// space, including what is reserved, and not their length.
func filesNow(dir string) (list []File) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			list = append(list, File{Name: e.Name(), Size: allocatedBytes(info)})
		}
	}
	return list
}

// Segment returns the status of one segment.
func (l *Log) Segment(name string) (SegmentStatus, error) {
	s := l.set.named(name)
	if s == nil {
		return SegmentStatus{}, fmt.Errorf("segment %s: %w", name, ErrNoSegment)
	}
	return l.statusOf(s), nil
}

// Status returns all segments, oldest first, including unreadable ones whose records are missing.
func (l *Log) Status() []SegmentStatus {
	out := l.Repairer.unreadable()
	for _, s := range l.set.segments() {
		out = append(out, l.statusOf(s))
	}
	slices.SortStableFunc(out, func(a, b SegmentStatus) int { return cmp.Compare(a.First, b.First) })
	return out
}
