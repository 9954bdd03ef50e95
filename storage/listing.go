package storage

import (
	"errors"
	"fmt"
	"math"
	"sort"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// A listing names all sealed segments of a log up to a position in the raft log. Raft sends it as a snapshot to nodes
// that are too far behind:
//
//	+---------+---------------------------------------------------+----------+
//	| version | msgpack array: index and term of the end, its     | CRC-32C  |
//	| 0x01    | meta data (bin), the segments' fields, packed     | 4 B, BE  |
//	|         | one after the other (bin), complete               |          |
//	+---------+---------------------------------------------------+----------+
//
// The CRC is over everything before it.
const (
	// ListingBytesMax is the maximum size of an encoded listing, enough for 100,000 segments.
	ListingBytesMax = 16 << 20
)

// ErrListingCorrupt is wrapped by all errors about an invalid listing.
var ErrListingCorrupt = errors.New("the list of segments is corrupt")

// Listing names the sealed segments up to a position in the raft log, oldest first. The last one ends there and has the
// checkpoint.
type Listing struct {
	Point    LogPosition
	Segments []ListedSegment
	Complete bool // the node knows that it has all readable records
}

// ListedSegment describes one sealed segment. If two have the same numbers, entries, counts and Sum, they contain the
// same batches, even if the nodes have arranged or compressed them differently on disk. Bytes may then differ, too.
type ListedSegment struct {
	plan.ID
	From                    uint64 // raft index of its first entry
	Index, Term             uint64 // raft index and term of its last entry
	Batches, Records, Bytes uint64
	Sum                     Digest
	State                   uint64 // checksum of its checkpoint; 0 = none
	Disk                    uint64 // size of its files on the node that made the listing
}

// Name returns the name of the segment.
func (s *ListedSegment) Name() string { return s.String() }

// listed describes a sealed segment.
func listed(summary *Summary) ListedSegment {
	c := &summary.Contents
	return ListedSegment{ID: summary.ID, From: summary.From, Index: summary.End.Index, Term: summary.End.Term,
		Batches: c.Batches, Records: c.Records, Bytes: c.Bytes, Sum: c.Digest, State: summary.ChunkSum,
		Disk: uint64(summary.diskBytes())}
}

// is reports whether a summary describes this segment.
func (s *ListedSegment) is(summary *Summary) bool { return s.same(listed(summary)) }

// same reports whether two segments have the same batches and the same checkpoint.
func (s *ListedSegment) same(o ListedSegment) bool {
	// Sizes depend on how a node has compressed and arranged the batches, so they are not compared.
	o.Bytes, o.Disk = s.Bytes, s.Disk
	if s.State == 0 || o.State == 0 { // a backup keeps only the last checkpoint
		o.State = s.State
	}
	return *s == o
}

// Head returns the number of the last segment.
func (li *Listing) Head() uint64 { return li.Segments[len(li.Segments)-1].Last }

// Append encodes a listing.
func (li *Listing) Append(dst []byte) []byte {
	return listingFormat.append(dst, format.First, li.fields)
}

var listingFormat = checksummed{format.PeerLink, ErrListingCorrupt}

func (li *Listing) fields(f *codec.Fields) {
	f.Exact(func(f *codec.Fields) {
		li.Point.fields(f)
		codec.Packed(f, &li.Segments, math.MaxInt, (*ListedSegment).fields)
		f.Bool(&li.Complete)
	})
}

func (s *ListedSegment) fields(f *codec.Fields) {
	f.Uints(&s.First, &s.Last, &s.Generation, &s.From, &s.Index, &s.Term, &s.Batches, &s.Records, &s.Bytes,
		&s.Sum[0], &s.Sum[1], &s.State)
	codec.UintMax(f, &s.Disk, math.MaxInt64)
}

// ParseListing decodes and checks a listing. Errors wrap ErrListingCorrupt or ErrNewer.
func ParseListing(b []byte) (*Listing, error) {
	if len(b) > ListingBytesMax {
		return nil, fmt.Errorf("%w: it has %d bytes", ErrListingCorrupt, len(b))
	}
	li := new(Listing)
	if err := listingFormat.parse(b, li.fields); err != nil {
		return nil, err
	}
	return li, li.check()
}

// check checks the rules that every listing follows.
func (li *Listing) check() error {
	n := len(li.Segments)
	switch {
	case n == 0:
		return fmt.Errorf("%w: it has no segment", ErrListingCorrupt)
	case li.Segments[n-1].Index != li.Point.Index || li.Segments[n-1].Term != li.Point.Term:
		return fmt.Errorf("%w: it is of entry %d, its last segment ends at entry %d", ErrListingCorrupt, li.Point.Index,
			li.Segments[n-1].Index)
	}

	// Segment numbers and raft indexes must both increase. Deleted segments leave gaps.
	for i, e := range li.Segments {
		before := ListedSegment{}
		if i > 0 {
			before = li.Segments[i-1]
		}
		if e.First <= before.Last || e.First > e.Last || e.From <= before.Index || e.From > e.Index {
			return fmt.Errorf("%w: segment %s, entries %d to %d, after segment %s, which ends at entry %d",
				ErrListingCorrupt, e.Name(), e.From, e.Index, before.Name(), before.Index)
		}
	}

	return nil
}

// Listing returns the currently sealed segments. ok is false if there are none.
func (ex *Exporter) Listing() (listing *Listing, ok bool) {
	return listingOf(ex.log.Repairer.isComplete(), ex.log.committed())
}

// Listing returns the pinned segments. ok is false if there are none.
func (p *Pin) Listing() (li *Listing, ok bool) { return listingOf(p.complete, p.segments) }

func listingOf(complete bool, sealed []*segment) (li *Listing, ok bool) {
	li = &Listing{Complete: complete}
	for _, s := range sealed {
		summary := s.summary.Load()
		li.Point = summary.End
		li.Segments = append(li.Segments, listed(summary))
	}
	return li, len(sealed) > 0
}

// find returns a listed segment, or nil.
func (li *Listing) find(id plan.ID) *ListedSegment {
	i := sort.Search(len(li.Segments), func(i int) bool { return li.Segments[i].First >= id.First })
	if i == len(li.Segments) || li.Segments[i].ID != id {
		return nil
	}
	return &li.Segments[i]
}

// Difference is a segment that has different batches or a different checkpoint on two nodes.
type Difference struct {
	Segment    string
	Own, Other Digest
	States     bool // only the checkpoints differ
}

// Differences compares all segments that are in both listings.
func (li *Listing) Differences(other *Listing) (list []Difference) {
	for _, a := range li.Segments {
		if b := other.find(a.ID); b != nil && !a.same(*b) {
			list = append(list, Difference{a.Name(), a.Sum, b.Sum, a.Sum == b.Sum})
		}
	}
	return list
}
