package batch

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
)

// KafkaRecords are the compressed records of a Kafka batch. They are stored as a blob of codec 2, so that a Kafka fetch
// need not convert them. Native clients never get or send that codec. All integers are big-endian:
//
//	 0      1      2                   6              7               15           19
//	+------+------+-------------------+--------------+---------------+------------+------------+-----------+
//	| 0xc1 | 0x02 | unpacked size u32 | Kafka codec  | base time i64 | length u32 | compressed | zeros ... |
//	+------+------+-------------------+--------------+---------------+------------+------------+-----------+
//
// The unpacked size is that of the native encoding, and the decompressed records are no larger. The zeros keep the blob
// within the ratio that readers allow.
type KafkaRecords struct {
	Codec      kafkacodec.Codec
	BaseTimeMs int64  // what the time deltas of the records count from
	Compressed []byte // every record in it is canonical; see Names.ReadKafka
}

const (
	kafkaCodecAt   = 6
	kafkaTimeAt    = 7
	kafkaLengthAt  = 15
	kafkaRecordsAt = 19

	kafkaNoTime = -1
)

// Append appends the blob of records whose native encoding has unpackedBytes. It appends nothing and returns false
// unless the blob is at least a fifth smaller than that.
func (k *KafkaRecords) Append(dst []byte, unpackedBytes int) ([]byte, bool) {
	size := kafkaRecordsAt + len(k.Compressed)
	if !paysOff(size, unpackedBytes) {
		return dst, false
	}

	dst = append(dst, compressedTag, codecKafka)
	dst = binary.BigEndian.AppendUint32(dst, uint32(unpackedBytes))
	dst = append(dst, byte(k.Codec))
	dst = binary.BigEndian.AppendUint64(dst, uint64(k.BaseTimeMs))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(k.Compressed)))
	dst = append(dst, k.Compressed...)
	return append(dst, make([]byte, missingBytes(size, unpackedBytes))...), true
}

// IsKafka reports whether a blob has KafkaRecords.
func IsKafka(blob []byte) bool { return len(blob) > 1 && IsCompressed(blob) && blob[1] == codecKafka }

// HasKafka reports whether the blob of any of some stored batches has KafkaRecords. It reads only their headers, and
// stops at a corrupt one.
func HasKafka(batches []byte) bool {
	for {
		size, err := sizeOf(batches)
		if err != nil {
			return false
		}

		c := codec.NewCursor(batches[headerAt:size])
		c.Skip()
		blob, _ := format.Batch.CutTrialField(c.Rest(), batches[0], ErrCorrupt)
		if IsKafka(blob) {
			return true
		}
		batches = batches[size:]
	}
}

// ParseKafka returns the KafkaRecords of a blob, if it has them. They point into the blob.
func ParseKafka(blob []byte) (_ KafkaRecords, ok bool) {
	if !IsKafka(blob) || len(blob) < kafkaRecordsAt {
		return KafkaRecords{}, false
	}

	rest := blob[kafkaRecordsAt:]
	length := int64(binary.BigEndian.Uint32(blob[kafkaLengthAt:]))
	if length > int64(len(rest)) {
		return KafkaRecords{}, false
	}

	return KafkaRecords{
		Codec:      kafkacodec.Codec(blob[kafkaCodecAt]),
		BaseTimeMs: int64(binary.BigEndian.Uint64(blob[kafkaTimeAt:])),
		Compressed: rest[:length],
	}, true
}

var kafkaDecompressors = sync.Pool{New: func() any { return new(kafkacodec.Decompressor) }}

// unpackKafka appends the native encoding of a blob of codec 2. It stops once that exceeds size.
func unpackKafka(dst, blob []byte, size int) ([]byte, error) {
	k, ok := ParseKafka(blob)
	if !ok {
		return nil, codec.ErrShort
	}

	decompressor := kafkaDecompressors.Get().(*kafkacodec.Decompressor)
	err := guard.Decode(guard.KafkaBatch, func() error {
		plain, err := decompressor.Decompress(k.Codec, k.Compressed, size)
		if err != nil {
			return err
		}

		var r Record
		var names Names
		in := kafkacodec.Reader{Rest: plain}
		headersMax := (&Limits{RecordBytes: unpackedBytesMax}).Headers()
		for i := 0; len(in.Rest) > 0 && len(dst) <= size; i++ {
			if _, err := names.ReadKafka(&r, in.Bytes(), i, k.BaseTimeMs, headersMax); err != nil {
				return err
			}
			dst = AppendRecord(dst, &r)
		}
		return nil
	})

	// After a panic, the state of the decompressor is unknown.
	if !guard.Panicked(err) {
		kafkaDecompressors.Put(decompressor)
	}
	return dst, err
}

// ReadKafka reads a record in Kafka's encoding into r, which then points into raw. raw has the bytes after the record's
// length, and index is its position in a batch with the given base time. The error is a *LimitError or *FormatError.
//
// A record is canonical if every Kafka client reads it as r, at the offset that index implies.
func (n *Names) ReadKafka(r *Record, raw []byte, index int, baseTimeMs int64, headersMax int) (canonical bool,
	_ error) {
	if len(raw) == 0 {
		return false, &FormatError{"record batch", errors.New("it is missing or incomplete")}
	}

	attributes := raw[0] // Kafka defines none.
	in := kafkacodec.Reader{Rest: raw[1:]}
	timeDelta := in.Varint()
	offsetDelta := in.Varint()
	r.Key = in.Bytes()
	r.Body = in.Bytes()

	ms := baseTimeMs + timeDelta
	r.EventTime = time.Time{}
	if ms != kafkaNoTime {
		r.EventTime = EventTime(ms)
	}

	headers := in.Varint()
	if headers > int64(headersMax) {
		return false, &LimitError{"headers", int(headers), headersMax}
	}

	// Headers are read into the slots of the previous record, so that a name that repeats needs no allocation.
	r.Headers = r.Headers[:0]
	for i := 0; i < int(headers) && !in.Failed; i++ {
		r.Headers = slices.Grow(r.Headers, 1)[:i+1]
		name := in.Bytes()
		n.Set(&r.Headers[i].Name, name)
		r.Headers[i].Value = in.Bytes()
		in.Failed = in.Failed || name == nil
	}

	if in.Failed || headers < 0 || len(in.Rest) > 0 {
		return false, &FormatError{"record batch", errors.New("its fields do not match its length")}
	}

	// Some clients read the time delta as 32 bits.
	usualTime := baseTimeMs >= 0 && ms >= 0 && math.MinInt32 <= timeDelta && timeDelta <= math.MaxInt32
	return usualTime && attributes == 0 && offsetDelta == int64(index) && !in.Padded, nil
}

// Transcode replaces the KafkaRecords in b.Records by a blob that native clients can read. compress may overwrite and
// shrink the plain blob that it gets. b.Raw stays as it was stored.
func (b *Batch) Transcode(compress func(plain []byte) []byte) error {
	buf := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(buf)

	if err := b.UnpackInto(buf); err != nil {
		return err
	}

	b.Records = slices.Clone(compress(b.Records))
	return nil
}
