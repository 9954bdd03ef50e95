package snapshot

import (
	"fmt"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Head says where a snapshot comes from and what it holds. It is encoded as a msgpack array of its fields, in their
// order; the segments are one bin.
type Head struct {
	Cluster  string // the id of the cluster; a restored cluster gets a new id
	Node     string // the node that the snapshot was taken from
	Program  string // version of the program that wrote it
	Index    uint64 // raft index of the last entry in it
	Term     uint64 // raft term of that entry
	TimeMs   int64  // when it was taken, unix ms
	Segments []Segment

	Version uint8 // the format version, which is the byte after the magic; a Writer takes 0 for 1
}

// Segment describes one segment of a snapshot.
type Segment struct {
	First   uint64 `json:"first"` // First to Last are the segment numbers that it covers
	Last    uint64 `json:"last"`
	From    uint64 `json:"from_index"` // From to Index are the raft indexes that it covers
	Index   uint64 `json:"index"`
	Records uint64 `json:"records"` // as counted on the node; the snapshot leaves out deleted records
	Bytes   uint64 `json:"bytes"`   // the size of the stored batches
}

const textMax = 128

// Time is when the snapshot was taken.
func (h *Head) Time() time.Time { return time.UnixMilli(h.TimeMs) }

// Totals adds the segments up.
func (h *Head) Totals() (records, bytes uint64) {
	for _, s := range h.Segments {
		records += s.Records
		bytes += s.Bytes
	}
	return records, bytes
}

func (h *Head) fields(f *codec.Fields) {
	codec.Str(f, &h.Cluster, textMax)
	codec.Str(f, &h.Node, textMax)
	codec.Str(f, &h.Program, textMax)
	f.Uints(&h.Index, &h.Term)
	f.Int(&h.TimeMs)
	codec.Packed(f, &h.Segments, math.MaxInt, func(s *Segment, f *codec.Fields) {
		f.Uints(&s.First, &s.Last, &s.From, &s.Index)
		codec.UintMax(f, &s.Records, math.MaxInt64)
		codec.UintMax(f, &s.Bytes, math.MaxInt64)
	})
}

// parseHead reads and checks a head.
func parseHead(b []byte, version uint8) (*Head, error) {
	b, err := format.Backup.CutTrialField(b, version, ErrCorrupt)
	if err != nil {
		return nil, err
	}
	h := &Head{Version: version}
	if err := codec.ReadStruct(b, h.fields); err != nil {
		return nil, fmt.Errorf("head: %w: %w", ErrCorrupt, err)
	}
	return h, h.check()
}

// check checks the rules that every head follows.
func (h *Head) check() error {
	n := len(h.Segments)
	switch {
	case n == 0 || h.Cluster == "" || h.Node == "":
		return fmt.Errorf("head: %w: no segment, cluster or node", ErrCorrupt)
	case h.Segments[n-1].Index != h.Index:
		return fmt.Errorf("head: %w: it is of entry %d, its last segment of entry %d", ErrCorrupt, h.Index,
			h.Segments[n-1].Index)
	}

	for i, s := range h.Segments {
		invalid := s.First == 0 || s.First > s.Last || s.From > s.Index
		outOfOrder := i > 0 && (s.First <= h.Segments[i-1].Last || s.From <= h.Segments[i-1].Index)
		if invalid || outOfOrder {
			return fmt.Errorf("head: %w: segment %d covers the numbers %d to %d and entries %d to %d", ErrCorrupt, i, s.First,
				s.Last, s.From, s.Index)
		}
	}
	return nil
}
