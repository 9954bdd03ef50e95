package recordbatch_test

import (
	"bytes"
	"errors"
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

var sample = kmsg.Record{Key: []byte("k"), Value: make([]byte, 100), TimestampDelta64: 7,
	Headers: []kmsg.Header{{Key: "trace", Value: []byte{1}}, {Key: "trace"}}}

const most = 256 << 10

// convert returns all blobs as one.
func convert(t *testing.T, c *recordbatch.Converter, raw []byte) (all []byte, _ error) {
	b, err := recordbatch.Parse(raw)
	if err != nil {
		return nil, err
	}

	c.KeepsCodec = true
	blobs, kept, err := c.Convert(&b, new(batch.DefaultLimits()), most)
	for _, blob := range blobs {
		all = append(all, blob.Records...)
	}

	if unpacked, err := batch.Unpack(kept); kept != nil && !bytes.Equal(unpacked, all) {
		t.Errorf("the kept blob has other records than were checked: %v", err)
	}

	if len(all) > b.ConvertedBytes(most) {
		t.Errorf("%d bytes, but %d were reserved", len(all), b.ConvertedBytes(most))
	}
	return all, err
}

func TestCompressions(t *testing.T) {
	records := slices.Repeat([]kmsg.Record{sample}, 1500)
	want, _ := convert(t, new(recordbatch.Converter), recordbatchtest.Encode(kmsg.RecordBatch{}, nil, records...))
	for name, way := range recordbatchtest.Compressions {
		var c recordbatch.Converter
		header := kmsg.RecordBatch{Attributes: way.Codec}
		bomb := recordbatchtest.Encode(header, way.Compress, kmsg.Record{Value: make([]byte, 16*most)})
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := convert(t, &c, bomb)
		runtime.ReadMemStats(&after)
		if _, ok := errors.AsType[*batch.LimitError](err); !ok || after.TotalAlloc-before.TotalAlloc > 8*most {
			t.Errorf("%s, too large: %v after %d bytes", name, err, after.TotalAlloc-before.TotalAlloc)
		}

		half := func(b []byte) []byte { b = way.Compress(b); return b[:len(b)/2] }
		if _, err := convert(t, &c, recordbatchtest.Encode(header, half, records...)); err == nil {
			t.Errorf("%s: half of the bytes are accepted", name)
		}

		raw := recordbatchtest.Encode(header, way.Compress, records...)
		for _, c := range []*recordbatch.Converter{&c, {}} {
			if got, err := convert(t, c, raw); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %d bytes, want %d: %v", name, len(got), len(want), err)
			}
		}
	}
}

// The reader of package lz4 calls itself for each magic number of the legacy format.
func TestLegacyLZ4CostsNoMemory(t *testing.T) {
	raw := recordbatchtest.Encode(kmsg.RecordBatch{Attributes: 3, NumRecords: 1,
		Records: bytes.Repeat([]byte("\x02\x21\x4c\x18"), most/4)}, nil)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := convert(t, new(recordbatch.Converter), raw)
	runtime.ReadMemStats(&after)
	stack, heap := int64(after.StackInuse-before.StackInuse), int64(after.TotalAlloc-before.TotalAlloc)
	if err == nil || stack+heap > 8*most {
		t.Errorf("%v after %d bytes of stack and %d of heap", err, stack, heap)
	}
}

// A converter is used again, so it must not keep a long name at each position of a header.
func TestLongHeaderNamesAreNotKept(t *testing.T) {
	var c recordbatch.Converter
	var before, after runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&before)
	for n := 32; n >= 0; n-- {
		headers := append(make([]kmsg.Header, n), kmsg.Header{Key: string(make([]byte, most-1000))})
		convert(t, &c, recordbatchtest.Encode(kmsg.RecordBatch{}, nil, kmsg.Record{Headers: headers}))
	}

	runtime.GC()
	runtime.ReadMemStats(&after)
	if kept := int64(after.HeapAlloc - before.HeapAlloc); kept > 8*most {
		t.Errorf("%d bytes are kept", kept)
	}
	runtime.KeepAlive(&c)
}

func TestLinkedLZ4Blocks(t *testing.T) {
	const record = "\x0e\x00\x00\x00\x01\x02v\x00"
	const frame = "\x04\x22\x4d\x18\x40\x40\xc0" +
		"\x08\x00\x00\x80" + record + // not compressed
		"\x0c\x00\x00\x00\x04\x08\x00\x80" + record + // a copy of the block before, and 8 literals
		"\x00\x00\x00\x00"

	var c recordbatch.Converter
	want, _ := convert(t, &c, recordbatchtest.Encode(kmsg.RecordBatch{}, nil,
		slices.Repeat([]kmsg.Record{{Value: []byte("v")}}, 3)...))
	for n := range len(frame) + 1 {
		got, err := convert(t, &c, recordbatchtest.Encode(
			kmsg.RecordBatch{Attributes: 3, NumRecords: 3, Records: []byte(frame[:n])}, nil))
		if bytes.Equal(got, want) != (n == len(frame)) {
			t.Errorf("%d of %d bytes: %x, %v", n, len(frame), got, err)
		}
	}
}

// write gives the records of a blob every step-th offset, and returns how many it has.
func write(w *recordbatch.Writer, blob []byte, step topic.Offset) (n topic.Offset) {
	var r batch.Record
	w.Reset()
	for c := new(batch.Names).Records(blob); c.Next(&r); n++ {
		w.Add(n*step, &batch.Meta{TimeMs: -1, Flags: batch.HasEventTime}, &r, math.MaxInt)
	}
	w.EndPart(0, n*step, math.MaxInt)
	return n
}

func TestNoAllocationPerRecord(t *testing.T) {
	var c recordbatch.Converter
	var w recordbatch.Writer
	other := kmsg.Record{Headers: []kmsg.Header{{Key: "other"}}}
	raw := recordbatchtest.Encode(kmsg.RecordBatch{}, nil, slices.Repeat([]kmsg.Record{sample, sample, other, {}}, 250)...)
	if n := testing.AllocsPerRun(5, func() {
		if blob, err := convert(t, &c, raw); write(&w, blob, 1) != 1000 {
			t.Fatal(err)
		}
	}); n > 50 {
		t.Errorf("%v allocations for 1,000 records", n)
	}
}

// FuzzConvert checks that what is accepted comes back the same, also with large gaps between its offsets.
func FuzzConvert(f *testing.F) {
	for _, way := range recordbatchtest.Compressions {
		raw := recordbatchtest.Encode(kmsg.RecordBatch{}, way.Compress, sample, kmsg.Record{}, sample)
		f.Add(way.Codec, int32(3), int64(-1), raw[61:])
	}

	var c recordbatch.Converter
	var w recordbatch.Writer
	f.Fuzz(func(t *testing.T, attributes int16, count int32, ms int64, records []byte) {
		convert(t, &c, records)
		blob, err := convert(t, &c, recordbatchtest.Encode(
			kmsg.RecordBatch{Attributes: attributes, NumRecords: count, FirstTimestamp: ms, Records: records}, nil))
		if _, invalid := batch.Scan(blob, batch.DefaultLimits()); err != nil || invalid != nil {
			return
		}

		const step = 1 << 30
		write(&w, blob, step)
		read, _ := recordbatchtest.Decode(t, w.Bytes())
		var again []kmsg.Record
		for i, r := range read {
			if r.Offset != int64(i)*step {
				t.Fatalf("record %d has offset %d", i, r.Offset)
			}
			again = append(again, kmsg.Record{Key: r.Key, Value: r.Value, Headers: r.Headers, TimestampDelta64: r.TimeMs})
		}

		if got, err := convert(t, &c, recordbatchtest.Encode(kmsg.RecordBatch{}, nil, again...)); !bytes.Equal(got, blob) {
			t.Fatalf("%x became %x: %v", blob, got, err)
		}
	})
}

// BenchmarkWrite converts 1,000 stored records of a Kafka producer, as a Fetch does.
func BenchmarkWrite(b *testing.B) {
	record := batch.Record{Body: make([]byte, 256), EventTime: batch.EventTime(1_800_000_000_000)}
	blob := bytes.Repeat(batch.AppendRecord(nil, &record), 1000)

	var w recordbatch.Writer
	for b.Loop() {
		write(&w, blob, 1)
	}
}
