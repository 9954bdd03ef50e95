package recordbatch_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

const baseTimeMs = 1_700_000_000_000

func orders(count int) (records []kmsg.Record) {
	for i := range count {
		records = append(records, kmsg.Record{
			OffsetDelta:      int32(i),
			TimestampDelta64: int64(i),
			Key:              fmt.Append(nil, "order-", i*7919%1000),
			Value:            fmt.Appendf(nil, `{"id":%d,"status":"created","total":%d,"currency":"EUR"}`, i, i*i%9973),
		})
	}
	return records
}

// encodeRecords keeps the offset deltas that it is given.
func encodeRecords(records []kmsg.Record) (plain []byte) {
	for _, r := range records {
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		plain = r.AppendTo(plain)
	}
	return plain
}

// store converts a batch, and returns what consumers then get. kept says that the producer's bytes were stored.
func store(t *testing.T, header kmsg.RecordBatch, limits batch.Limits) (fetched []byte, kept bool) {
	t.Helper()
	b, err := recordbatch.Parse(recordbatchtest.Encode(header, nil))
	if err != nil {
		t.Fatal(err)
	}

	c := recordbatch.Converter{KeepsCodec: true}
	blobs, stored, err := c.Convert(&b, &limits, 16<<20)
	if err != nil {
		t.Fatal(err)
	}

	var w recordbatch.Writer
	next := topic.Offset(0)
	for _, blob := range blobs {
		plain, records := bytes.Clone(blob.Records), stored
		if records == nil {
			records = b.Repack(blob.Records)
		}
		if records == nil {
			return nil, false
		}
		if unpacked, err := batch.Unpack(records); !bytes.Equal(unpacked, plain) {
			t.Fatalf("native clients get other records than were checked: %v", err)
		}

		w.AddStored(&batch.Batch{Flags: batch.HasEventTime, BaseOffset: next, Count: blob.Count, Records: records})
		next += topic.Offset(blob.Count)
	}

	w.EndPart(0, next, math.MaxInt)
	return w.Bytes(), stored != nil
}

// TestConsumersGetOnlyPortableStreams lists compressed forms that the broker can read. Those that some client reads
// differently, or not at all, must be compressed again.
func TestConsumersGetOnlyPortableStreams(t *testing.T) {
	gzipped := recordbatchtest.Compressions["gzip"].Compress
	zstdFrame := recordbatchtest.Compressions["zstd"].Compress
	inTwo := func(compress func([]byte) []byte) func([]byte) []byte {
		return func(plain []byte) []byte { return append(compress(plain[:100]), compress(plain[100:])...) }
	}
	zstdWindow := func(bytes int) func([]byte) []byte {
		return recordbatchtest.Streamed(func(out io.Writer) *zstd.Encoder {
			w, _ := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(bytes))
			return w
		})
	}
	sizedFrame := func(plain []byte) []byte {
		w, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false))
		return w.EncodeAll(plain, nil)
	}
	namedMember := recordbatchtest.Streamed(func(out io.Writer) *gzip.Writer {
		w := gzip.NewWriter(out)
		w.Name = "records"
		return w
	})
	extendedSnappy := func(b []byte) []byte {
		return s2.Encode(nil, b) //nolint:staticcheck // The broker's snappy decoder accepts this deprecated format.
	}
	const skippable = "\x50\x2a\x4d\x18\x00\x00\x00\x00"
	skipThenZstd := func(b []byte) []byte { return append([]byte(skippable), zstdFrame(b)...) }

	for _, c := range []struct {
		name       string
		codec      int16
		count      int
		compress   func([]byte) []byte
		asProduced bool
	}{
		{"gzip", 1, 3000, gzipped, true},
		{"two gzip members", 1, 3000, inTwo(gzipped), false},
		{"an empty gzip member first", 1, 3000, func(b []byte) []byte { return append(gzipped(nil), gzipped(b)...) }, false},
		{"gzip with options", 1, 3000, namedMember, false},
		{"snappy with extensions", 2, 3000, extendedSnappy, false},
		{"xerial", 2, 3000, recordbatchtest.Compressions["xerial"].Compress, false},
		{"lz4", 3, 3000, recordbatchtest.Compressions["lz4 with large blocks and all fields"].Compress, false},
		{"zstd", 4, 3000, zstdFrame, true},
		{"large zstd with its size", 4, 14_000, sizedFrame, true},
		{"very large zstd", 4, 20_000, sizedFrame, false},
		{"large zstd without its size", 4, 14_000, zstdFrame, false},
		{"two zstd frames", 4, 3000, inTwo(zstdFrame), false},
		{"a skippable frame last", 4, 3000, func(b []byte) []byte { return append(zstdFrame(b), skippable...) }, false},
		{"a skippable frame first", 4, 3000, skipThenZstd, false},
		{"a large zstd window", 4, 3000, zstdWindow(16 << 20), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			records := orders(c.count)
			sent := c.compress(encodeRecords(records))
			fetched, kept := store(t, kmsg.RecordBatch{Attributes: c.codec, FirstTimestamp: baseTimeMs,
				NumRecords: int32(c.count), Records: sent}, batch.DefaultLimits())

			var first kmsg.RecordBatch
			if err := first.ReadFrom(fetched); err != nil || first.Attributes != c.codec {
				t.Fatalf("a consumer gets the attributes %x: %v", first.Attributes, err)
			}
			if kept != c.asProduced || kept && !bytes.Equal(first.Records, sent) {
				t.Errorf("kept is %v, want %v", kept, c.asProduced)
			}
			if len(fetched) > len(sent)*3/2 {
				t.Errorf("%d bytes became %d", len(sent), len(fetched))
			}

			got, _ := recordbatchtest.Decode(t, fetched)
			same := slices.EqualFunc(got, records, func(got recordbatchtest.Record, want kmsg.Record) bool {
				return got.Offset == int64(want.OffsetDelta) && got.TimeMs == baseTimeMs+want.TimestampDelta64 &&
					bytes.Equal(got.Key, want.Key) && bytes.Equal(got.Value, want.Value)
			})
			if !same {
				t.Errorf("a consumer reads %d other records", len(got))
			}
		})
	}
}

// TestSanitizedBatchIsNotKept gives each batch one trait that conversion removes, or that one blob cannot hold.
func TestSanitizedBatchIsNotKept(t *testing.T) {
	const count = 200
	type input struct {
		records []kmsg.Record
		last    *kmsg.Record
		rawLast string // replaces the encoding of the last record
		baseMs  int64
		limits  batch.Limits
	}

	// These bytes follow the time delta: the offset delta 199, no key, no value and no headers.
	const tail = "\x8e\x03\x01\x01\x00"

	for name, change := range map[string]func(*input){
		"control":                 func(*input) {},
		"control with raw bytes":  func(in *input) { in.rawLast = "\x0e\x00\x00" + tail },
		"a padded length":         func(in *input) { in.rawLast = "\x8e\x00\x00\x00" + tail },
		"a padded time delta":     func(in *input) { in.rawLast = "\x10\x00\x80\x00" + tail },
		"an offset further ahead": func(in *input) { in.last.OffsetDelta = 1000 },
		"a repeated offset":       func(in *input) { in.last.OffsetDelta = 0 },
		"record attributes":       func(in *input) { in.last.Attributes = 1 },
		"no time":                 func(in *input) { in.baseMs = -1 },
		"a time delta of 33 bits": func(in *input) { in.last.TimestampDelta64 = 1 << 32 },
		"a time that overflows":   func(in *input) { in.baseMs = math.MaxInt64 - 10 },
		"a forged publisher":      func(in *input) { in.last.Headers = []kmsg.Header{{Key: recordbatch.PublisherHeader}} },
		"too many records":        func(in *input) { in.limits.Records = count - 1 },
		"too many bytes":          func(in *input) { in.limits.Bytes = 5000 },
	} {
		in := input{records: orders(count), baseMs: baseTimeMs, limits: batch.DefaultLimits()}
		in.last = &in.records[count-1]
		change(&in)

		plain := encodeRecords(in.records)
		if in.rawLast != "" {
			plain = append(encodeRecords(in.records[:count-1]), in.rawLast...)
		}

		fetched, kept := store(t, kmsg.RecordBatch{Attributes: 4, FirstTimestamp: in.baseMs, NumRecords: count,
			Records: recordbatchtest.Compressions["zstd"].Compress(plain)}, in.limits)
		if kept != strings.HasPrefix(name, "control") {
			t.Errorf("%s: kept is %v", name, kept)
		}

		got, _ := recordbatchtest.Decode(t, fetched)
		for i, r := range got {
			if r.Offset != int64(i) || len(r.Headers) > 0 {
				t.Errorf("%s: record %d is fetched as %+v", name, i, r)
			}
		}
	}
}
