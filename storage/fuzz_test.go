package storage_test

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// summed appends a CRC-32C, as in the files. Otherwise a fuzzer would never get past that check.
func summed(b []byte) []byte {
	return binary.BigEndian.AppendUint32(bytes.Clone(b), crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// FuzzSummary (P-04): any SEALED file, with a valid checksum, is refused or survives a round trip.
func FuzzSummary(f *testing.F) {
	full := storage.Summary{ID: plan.ID{First: 2, Last: 3}, From: 5,
		End: storage.LogPosition{Index: 9, Term: 4, Meta: []byte("meta")}, Chunks: 1, ChunkSum: 7,
		Extents: storage.NewExtents(storage.Extent{Partition: 1, Base: 0, Next: 10, Bytes: 100, FirstMs: -1, LastMs: 1 << 40},
			storage.Extent{Partition: 1 << 60, Base: 5, Next: 6}),
		Files: []storage.File{{Name: "000001.sst", Size: 1 << 40, Sum: 1<<32 - 1}, {Name: "MANIFEST", Size: 0}}}

	empty := storage.Summary{ID: plan.ID{First: 1, Last: 1}}
	newer := storage.SummaryBytes(&full)
	newer[0]++
	seeds := [][]byte{storage.SummaryBytes(&full), storage.SummaryBytes(&empty), newer,
		append(storage.SummaryBytes(&full), 0), nil, {1}, {1, 0xdd, 0xff, 0xff, 0xff, 0xff}, {2, 0x90},
		{1, 0x91, 0x91, 0x91}}
	if len(seeds) != 9 {
		f.Fatalf("%d seeds", len(seeds))
	}

	for i, s := range seeds {
		f.Add(s)
		if _, err := storage.ParseSummary(summed(s)); (err == nil) != (i < 2) {
			f.Fatalf("seed %d: %v", i, err)
		}
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		storage.ParseSummary(b)
		summary, err := storage.ParseSummary(summed(b))
		if err != nil {
			return
		}
		if again := storage.SummaryBytes(summary); !bytes.Equal(again, b) {
			t.Errorf("%x is read, and written as %x", b, again)
		}
	})
}

// FuzzFindings (P-04): any SCRUB file is refused or read, without a panic.
func FuzzFindings(f *testing.F) {
	seeds := [][]byte{{1, 0x90}, {1, 0x91, 0x94, 0xa1, 'x', 0x01, 0xa1, 'y', 0xc3}, {1, 0xdd, 0xff, 0xff, 0xff, 0xff},
		{9}, nil}
	if len(seeds) != 5 {
		f.Fatalf("%d seeds", len(seeds))
	}

	for i, s := range seeds {
		f.Add(s)
		if err := storage.FindingsParse(summed(s)); (err == nil) != (i < 2) {
			f.Fatalf("seed %d: %v", i, err)
		}
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		_ = storage.FindingsParse(b)
		_ = storage.FindingsParse(summed(b))
	})
}

// FuzzListing (P-04): any list of segments, with a valid checksum, is refused or survives a round trip.
func FuzzListing(f *testing.F) {
	full := storage.Listing{Point: storage.LogPosition{Index: 20, Term: 4, Meta: []byte("meta")},
		Segments: []storage.ListedSegment{
			{ID: plan.ID{First: 2, Last: 3, Generation: 1},
				From: 5, Index: 9, Term: 3, Batches: 1, Records: 1 << 40, Bytes: 7,
				Sum: storage.Digest{1, 1<<64 - 1}, State: 9, Disk: 1 << 62},
			{ID: plan.ID{First: 5, Last: 5}, From: 10, Index: 20, Term: 4}}}

	bytesOf := func(edit func(*storage.Listing)) []byte {
		li := full
		li.Segments = append([]storage.ListedSegment(nil), full.Segments...)
		edit(&li)
		b := li.Append(nil)
		return b[:len(b)-4]
	}

	good := bytesOf(func(*storage.Listing) {})
	seeds := [][]byte{good,
		bytesOf(func(li *storage.Listing) { li.Segments = li.Segments[1:] }),
		bytesOf(func(li *storage.Listing) { li.Segments = nil }),
		bytesOf(func(li *storage.Listing) { li.Segments[1].First, li.Segments[1].Last = 3, 3 }),
		bytesOf(func(li *storage.Listing) { li.Segments[1].From = 9 }),
		bytesOf(func(li *storage.Listing) { li.Point.Index++ }),
		append(bytes.Clone(good), 0), append([]byte{2}, good[1:]...), nil, {1, 0x94}}
	if len(seeds) != 10 {
		f.Fatalf("%d seeds", len(seeds))
	}

	for i, s := range seeds {
		f.Add(s)
		if _, err := storage.ParseListing(summed(s)); (err == nil) != (i < 2) {
			f.Fatalf("seed %d: %v", i, err)
		}
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = storage.ParseListing(b)
		li, err := storage.ParseListing(summed(b))
		if err != nil {
			return
		}
		if again := li.Append(nil); !bytes.Equal(again, summed(b)) {
			t.Errorf("%x is read, and written as %x", b, again)
		}
	})
}

// FuzzManifest (P-04): any file MANIFEST, with a valid checksum, is refused or survives a round trip.
func FuzzManifest(f *testing.F) {
	for i, s := range [][]byte{{1, 0x92, 0, 0xc4, 0}, {1, 0x92, 3, 0xc4, 4, 1, 3, 2, 1}, {1, 0x92, 0, 0xc4, 1, 1}, {9}} {
		f.Add(s)
		if _, err := storage.ReencodeManifest(summed(s)); (err == nil) != (i < 2) {
			f.Fatalf("seed %d: %v", i, err)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if again, err := storage.ReencodeManifest(summed(b)); err == nil && !bytes.Equal(again, summed(b)) {
			t.Errorf("%x is read, and written as %x", b, again)
		}
	})
}
