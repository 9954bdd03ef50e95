// Package recordbatchtest writes and reads record batches with kmsg, so that tests do not rely on package recordbatch.
//
// This package is not part of the stable API, and may change in any release.
package recordbatchtest

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"hash/crc32"
	"io"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	lengthEnd = 12
	crcEnd    = 21
)

func checksum(raw []byte) int32 {
	return int32(crc32.Checksum(raw[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
}

// Encode adds records to a batch, and fills in lengths and checksum. compress may be nil.
func Encode(b kmsg.RecordBatch, compress func([]byte) []byte, records ...kmsg.Record) []byte {
	for _, r := range records {
		r.OffsetDelta = b.NumRecords
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
		b.NumRecords++
	}

	if compress != nil {
		b.Records = compress(b.Records)
	}

	b.Magic = 2
	b.LastOffsetDelta = b.NumRecords - 1
	raw := b.AppendTo(nil)
	b.Length, b.CRC = int32(len(raw)-lengthEnd), checksum(raw)
	return b.AppendTo(raw[:0])
}

// Record is a record as a client sees it.
type Record struct {
	Offset, TimeMs int64
	AppendTime     bool
	Key, Value     []byte
	Headers        []kmsg.Header
}

// Decode reads batches, and returns the offset at which a client continues.
func Decode(t testing.TB, raw []byte) (records []Record, next int64) {
	t.Helper()
	for len(raw) > 0 {
		var b kmsg.RecordBatch
		if err := b.ReadFrom(raw); err != nil || b.CRC != checksum(raw[:lengthEnd+b.Length]) ||
			next > 0 && b.FirstOffset < next {
			t.Fatalf("the batch at offset %d is invalid: %v", b.FirstOffset, err)
		}

		raw = raw[lengthEnd+b.Length:]
		next = b.FirstOffset + int64(b.LastOffsetDelta) + 1
		b.Records = decompress(t, b.Attributes&0x07, b.Records)
		for range b.NumRecords {
			var r kmsg.Record
			size, n := binary.Varint(b.Records)
			if err := r.ReadFrom(b.Records[:n+int(size)]); err != nil {
				t.Fatal(err)
			}

			b.Records = b.Records[n+int(size):]
			if b.Attributes&0x20 != 0 { // a control batch
				continue
			}

			timeMs, appendTime := b.FirstTimestamp+r.TimestampDelta64, b.Attributes&0x08 != 0
			if appendTime {
				timeMs = b.MaxTimestamp
			}
			records = append(records, Record{b.FirstOffset + int64(r.OffsetDelta), timeMs, appendTime, r.Key, r.Value,
				r.Headers})
		}
	}

	return records, next
}

func decompress(t testing.TB, codec int16, packed []byte) (plain []byte) {
	var err error
	switch codec {
	case 0:
		return packed
	case 1:
		var r io.Reader
		if r, err = gzip.NewReader(bytes.NewReader(packed)); err == nil {
			plain, err = io.ReadAll(r)
		}
	case 2:
		plain, err = snappy.DecodeStrict(nil, packed)
	case 3:
		plain, err = io.ReadAll(lz4.NewReader(bytes.NewReader(packed)))
	default:
		r, _ := zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1))
		defer r.Close()
		plain, err = io.ReadAll(r)
	}

	if err != nil {
		t.Fatalf("codec %d: %v", codec, err)
	}
	return plain
}
