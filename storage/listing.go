package storage

import (
	"errors"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/codec"
)

// A listing names all sealed segments of a log up to a position in the raft log. Raft sends it as a snapshot to nodes
// that are too far behind, and the files INSTALL and INSTALLED contain one:
//
//	+---------+---------------------------------------------------+----------+
//	| version | msgpack array: index and term of the end, its     | CRC-32C  |
//	| 0x01    | meta data (bin), the segments' fields, packed     | 4 B, BE  |
//	|         | one after the other  (bin)                        |          |
//	+---------+---------------------------------------------------+----------+
//
// The CRC is over everything before it.
const (
	listingVersion = 1

	// ListingBytesMax is the maximum size of an encoded listing, enough for 100,000 segments.
	ListingBytesMax = 16 << 20
)

// ErrListingCorrupt is wrapped by all errors about an invalid listing.
var ErrListingCorrupt = errors.New("the list of segments is damaged")

// Listing names the sealed segments up to a position in the raft log, oldest first. The last one ends there and has the
// checkpoint.
type Listing struct {
	Point    LogPosition
	Segments []ListedSegment
}

// ListedSegment describes one sealed segment. If two have the same numbers, entries, counts and Sum, they contain the
// same batches, even if the nodes have arranged them differently on disk.
type ListedSegment struct {
	First, Last, Generation uint64 // the segment's name
	From                    uint64 // raft index of its first entry
	Index, Term             uint64 // of its last entry
	Batches, Records, Bytes uint64
	Sum                     Digest
	State                   uint64 // checksum of its checkpoint; 0 = none
	Disk                    uint64 // size of its files on the node that made the listing
	Fetched                 bool   // in INSTALL: it was received from another node
}

func (e *ListedSegment) id() segmentID { return segmentID{e.First, e.Last, e.Generation} }

// Name returns the name of the segment's folder.
func (e *ListedSegment) Name() string { return e.id().String() }

// listed describes a sealed segment.
func listed(s *segment, m *Manifest) ListedSegment {
	c := &m.Contents
	return ListedSegment{First: s.first, Last: s.last, Generation: s.generation, From: m.From, Index: m.End.Index,
		Term:    m.End.Term,
		Batches: c.Batches, Records: c.Records, Bytes: c.Bytes, Sum: c.Digest, State: m.ChunkSum,
		Disk: uint64(m.diskBytes())}
}

// is reports whether a manifest describes a segment with the same batches.
func (e *ListedSegment) is(m *Manifest) bool {
	c := &m.Contents
	return m.First == e.First && m.Last == e.Last && m.From == e.From && m.End.Index == e.Index &&
		m.End.Term == e.Term &&
		c.Batches == e.Batches && c.Records == e.Records && c.Bytes == e.Bytes && c.Digest == e.Sum
}

// Head returns the number of the last segment.
func (li *Listing) Head() uint64 { return li.Segments[len(li.Segments)-1].Last }

// endsAt reports whether the listing ends at a head. li may be nil.
func (li *Listing) endsAt(h *Head) bool {
	return li != nil && li.Head() == h.Number && li.Point.Index == h.Point.Index && li.Point.Term == h.Point.Term
}

// Append encodes a listing.
func (li *Listing) Append(dst []byte) []byte { return listingFormat.append(dst, li.fields) }

var listingFormat = checksummed{"list of segments,", listingVersion, ErrListingCorrupt}

func (li *Listing) fields(f *codec.Fields) {
	f.Exact(func(f *codec.Fields) {
		li.Point.fields(f)
		codec.Packed(f, &li.Segments, math.MaxInt, (*ListedSegment).fields)
	})
}

func (e *ListedSegment) fields(f *codec.Fields) {
	f.Uints(&e.First, &e.Last, &e.Generation, &e.From, &e.Index, &e.Term, &e.Batches, &e.Records, &e.Bytes,
		&e.Sum[0], &e.Sum[1], &e.State)
	codec.UintMax(f, &e.Disk, math.MaxInt64)
	f.Bool(&e.Fetched)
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
func (l *Log) Listing() (li *Listing, ok bool) {
	h, ok := l.Head()
	if !ok {
		return nil, false
	}
	li = &Listing{Point: h.Point}
	for _, s := range l.set.segments() {
		if m := s.manifest.Load(); m != nil && s.last <= h.Number {
			li.Segments = append(li.Segments, listed(s, m))
		}
	}
	return li, len(li.Segments) > 0
}

// group is a run of listed segments, and the segments of the log with the same batches. If own is empty, the group is a
// single listed segment that the log does not have.
type group struct {
	listed []ListedSegment
	own    []*segment
}

// match compares a listing with the log. Nodes merge segments independently, so several segments of one node can be a
// single one of the other. Digests can be added, so match compares the sums of runs that begin and end at the same
// entries. Segments that are known to be damaged count as missing.
func (l *Log) match(li *Listing) (groups []group) {
	var own []*segment
	for _, s := range l.set.segments() {
		if s.manifest.Load() != nil && l.scrub.finding(s).fault == "" {
			own = append(own, s)
		}
	}
	for rest := li.Segments; len(rest) > 0; {
		for len(own) > 0 && own[0].first < rest[0].First {
			own = own[1:]
		}
		listed, same := 1, 0
		if n, k := sameNumbers(rest, own); k > 0 && sameBatches(rest[:n], own[:k]) {
			listed, same = n, k
		}
		groups = append(groups, group{rest[:listed], own[:same:same]})
		if same == 0 {
			groups[len(groups)-1].own = nil
		}
		rest, own = rest[listed:], own[same:]
	}
	return groups
}

// sameNumbers finds the shortest runs of listed and own segments that begin with the first ones and end at the same
// entry. ours is 0 if there are none.
func sameNumbers(list []ListedSegment, own []*segment) (listed, ours int) {
	if len(own) == 0 || own[0].first != list[0].First {
		return 1, 0
	}
	for listed, ours = 1, 1; listed <= len(list) && ours <= len(own); {
		switch a, b := list[listed-1].Last, own[ours-1].last; {
		case a == b:
			return listed, ours
		case a < b:
			listed++
		default:
			ours++
		}
	}
	return 1, 0
}

// sameBatches reports whether both runs contain the same batches.
func sameBatches(list []ListedSegment, own []*segment) bool {
	want, got := list[0], listed(own[0], own[0].manifest.Load())
	for i := range list[1:] {
		want.join(&list[1+i])
	}
	for _, s := range own[1:] {
		e := listed(s, s.manifest.Load())
		got.join(&e)
	}
	want.Generation, want.State, want.Disk, want.Fetched = got.Generation, got.State, got.Disk, got.Fetched
	return want == got
}

// join extends e by the next segment.
func (e *ListedSegment) join(next *ListedSegment) {
	e.Last, e.Index, e.Term = next.Last, next.Index, next.Term
	e.Batches, e.Records, e.Bytes = e.Batches+next.Batches, e.Records+next.Records, e.Bytes+next.Bytes
	e.Sum[0], e.Sum[1] = e.Sum[0]+next.Sum[0], e.Sum[1]+next.Sum[1]
}
