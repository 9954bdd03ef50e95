package batch_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var removedCompressor batch.Compressor

func bodyAt(at topic.Offset) []byte { return fmt.Appendf(nil, "%d %s", at, strings.Repeat("x", 100)) }

func storedAt(base topic.Offset, count int, compress bool) []byte {
	var blob []byte
	for i := range topic.Offset(count) {
		blob = batch.AppendRecord(blob, &batch.Record{Body: bodyAt(base + i)})
	}
	if compress {
		if packed, ok := removedCompressor.Append(nil, blob); ok {
			blob = packed
		}
	}
	return batch.Append(nil, &batch.Meta{Partition: 7, BaseOffset: base, Count: uint32(count), TimeMs: int64(base),
		Publisher: "p"}, blob)
}

func without(stored []byte, offsets ...topic.Offset) ([]byte, error) {
	var set batch.RunBuilder
	for _, at := range offsets {
		set.Add(at, at+1)
	}
	cursor := set.Runs().From(0)
	w := batch.Remover{NextRemoved: cursor.NextIn}
	out, err := w.Append(nil, stored)
	return w.Flush(out), err
}

// TestRemoverModel: after any removals, the batches cover all offsets and have the other records at their offsets.
func TestRemoverModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var stored []byte
		var want []topic.Offset
		for _, count := range rapid.SliceOfN(rapid.IntRange(1, 30), 1, 5).Draw(t, "batches") {
			stored = append(stored, storedAt(topic.Offset(len(want)), count, rapid.Bool().Draw(t, "compress"))...)
			for range count {
				want = append(want, topic.Offset(len(want)))
			}
		}

		end := topic.Offset(len(want))
		for range 4 {
			var gone []topic.Offset
			for at := range end {
				if rapid.Bool().Draw(t, "remove") {
					gone = append(gone, at)
				}
			}

			out, err := without(stored, gone...)
			if err != nil || len(out) > len(stored)+4*int(end)+5*8 {
				t.Fatalf("%d bytes became %d: %v", len(stored), len(out), err)
			}

			stored, want = out, slices.DeleteFunc(want, func(at topic.Offset) bool { return slices.Contains(gone, at) })
			if got := offsetsIn(t, stored, end); !slices.Equal(got, want) {
				t.Fatalf("records %v, want %v", got, want)
			}
		}
	})
}

func offsetsIn(t *rapid.T, stored []byte, end topic.Offset) (list []topic.Offset) {
	var b batch.Batch
	for empty := false; len(stored) > 0; empty = b.Len() == 0 {
		before := b.Meta
		rest, err := batch.Parse(stored, &b)
		if err != nil || b.BaseOffset != before.End() || b.TimeMs < before.TimeMs || empty && b.Len() == 0 {
			t.Fatalf("%+v after %+v: %v", b.Meta, before, err)
		}

		err = b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			list = append(list, at)
			if !bytes.Equal(r.Body, bodyAt(at)) {
				t.Fatalf("record %d is %q", at, r.Body)
			}
			return true
		})

		stored = rest
		if err != nil {
			t.Fatal(err)
		}
	}

	if b.End() != end {
		t.Fatalf("the batches end at %d, want %d", b.End(), end)
	}
	return list
}

// TestRemoverBytes: replicas of different versions must write the same bytes.
func TestRemoverBytes(t *testing.T) {
	out, err := without(slices.Concat(storedAt(0, 2, false), storedAt(2, 1, false), storedAt(3, 4, false)), 0, 1, 2, 4, 5)
	want := batch.Append(nil, &batch.Meta{Partition: 7, Count: 3, TimeMs: 2, Removed: "\x00\x03"}, nil)
	if !bytes.HasSuffix(want, []byte("\xc0\xc4\x02\x00\x03")) || want[9] != 0x9e {
		t.Errorf("an empty batch is %x", want)
	}
	want = batch.Append(want, &batch.Meta{Partition: 7, BaseOffset: 3, Count: 4, TimeMs: 3, Publisher: "p",
		Removed: "\x01\x02"}, batch.AppendRecord(batch.AppendRecord(nil, &batch.Record{Body: bodyAt(3)}),
		&batch.Record{Body: bodyAt(6)}))
	if err != nil || !bytes.Equal(out, want) {
		t.Errorf("got %x, %v\nwant %x", out, err, want)
	}
}

// TestRemoverCompresses: no byte of a removed record stays in a compressed batch. Replicas compare its canonical
// form, so that must never change.
func TestRemoverCompresses(t *testing.T) {
	w := batch.Remover{From: 10, NextRemoved: func(at topic.Offset) topic.Offset { return max(at, 499) }}
	out, err := w.Append(nil, storedAt(0, 500, true))
	var b batch.Batch
	if err == nil {
		_, err = batch.Parse(out, &b)
	}
	if err != nil || b.BaseOffset != 10 || b.End() != 500 || b.Len() != 489 || !batch.IsCompressed(b.Records) {
		t.Fatalf("%+v, %v", b.Meta, err)
	}

	plain, err := batch.Unpack(b.Records)
	if err != nil || !bytes.HasPrefix(plain, batch.AppendRecord(nil, &batch.Record{Body: bodyAt(10)})) ||
		bytes.Contains(plain, bodyAt(499)) {
		t.Errorf("the blob has removed records: %v", err)
	}
	if sum := crc32.ChecksumIEEE(batch.Canonical(out)); sum != 0xd080f854 {
		t.Errorf("the canonical form has changed: its checksum is %#x", sum)
	}
}

// TestMissingIsNotRemoved: a record that the header does not list as removed must be there.
func TestMissingIsNotRemoved(t *testing.T) {
	for _, removed := range []batch.Runs{"", "\x00\x01", "\x00\x04", "\x00\x01\x00\x01", "\x01\x00", "\x01", "\x80"} {
		stored := batch.Append(nil, &batch.Meta{Count: 3, Removed: removed}, batch.AppendRecord(nil, &batch.Record{}))
		if _, err := without(stored, 1); !errors.Is(err, batch.ErrCorrupt) {
			t.Errorf("removed %q: %v", removed, err)
		}
	}
}

func FuzzRuns(f *testing.F) {
	f.Add("\x00\x03\x81\x01\x01")
	f.Add("\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01")
	f.Fuzz(func(t *testing.T, text string) {
		runs := batch.Runs(text)
		if !runs.Within(math.MaxUint32) {
			return
		}

		c, again := runs.From(5), batch.RunBuilder{Base: 5}
		for at := c.NextIn(0); at != math.MaxInt64; at = c.NextIn(c.NextOut(at)) {
			again.Add(at, c.NextOut(at))
		}

		if got := again.Runs(); got.Len() != runs.Len() || !got.Within(math.MaxUint32) || len(got) > len(runs) {
			t.Errorf("%x became %x", runs, got)
		}
	})
}
