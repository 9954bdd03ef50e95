package recordbatch

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// PublisherHeader is the header with the verified identity of a record's publisher.
const PublisherHeader = batch.ReservedPrefix + "publisher"

var outputs = sync.Pool{New: func() any { return new([]byte) }}

// Writer writes stored records as record batches. A record without an event time gets its append time,
// and its batch says so. The zero value is ready.
type Writer struct {
	Publisher   bool  // each record gets PublisherHeader, which no publisher can set
	Version     int16 // the version of the Fetch request
	LeaderEpoch int32 // written into every batch

	out        []byte
	pooled     *[]byte
	codec      kafkacodec.Codec // the compression for the current partition
	asProduced bool             // Its topic has compression.type=producer.
	open       openBatch
}

// openBatch is the batch whose header is not written yet.
type openBatch struct {
	start             int // the position of the header in the output
	count             int // the number of records; 0 if no batch is open
	base, last        topic.Offset
	baseMs, maxMs     int64
	appendTime        bool
	control           bool
	stored            kafkacodec.Codec // unless None, the records were added compressed, and no more can join
	publisher, origin string           // of the first record
}

// accepts reports whether a record can join the batch. Some clients read both deltas as 32 bits.
func (b *openBatch) accepts(at topic.Offset, ms int64, appendTime bool) bool {
	if b.count == 0 || b.stored != kafkacodec.None || at-b.base >= math.MaxInt32 || appendTime != b.appendTime {
		return false
	}

	delta := ms - b.baseMs
	if appendTime { // In Kafka's format, all records of a batch have the same append time.
		return delta == 0
	}
	return delta == int64(int32(delta))
}

// packsWith reports whether a record may be compressed together with the open batch. The compressed size reveals how
// similar the records are, so one publisher could guess at the records of another (CRIME, CVE-2012-4929).
func (w *Writer) packsWith(m *batch.Meta) bool {
	return len(w.out)-w.open.start < packedBytesMax && m.Publisher == w.open.publisher && originOf(m) == w.open.origin
}

// originOf returns the first publisher of a dead letter or a restored record, or "".
func originOf(m *batch.Meta) string {
	if m.Origin == nil {
		return ""
	}
	return m.Origin.Publisher
}

// zstdVersion is the version of Fetch from which clients know zstd (KIP-110).
const zstdVersion = 10

// BeginPart begins the batches of one partition. compression is the compression.type of its topic. If that names a
// codec, the records of Add are compressed where it pays off.
func (w *Writer) BeginPart(compression string) {
	w.asProduced = compression == "producer"
	w.codec = codecs[compression]
	if !w.clientKnows(w.codec) {
		w.codec = kafkacodec.None
	}
}

func (w *Writer) clientKnows(codec kafkacodec.Codec) bool {
	return codec != kafkacodec.Zstd || w.Version >= zstdVersion
}

// StoredSize returns how many bytes AddStored would append for a batch, or 0 if its records must be converted.
func (w *Writer) StoredSize(b *batch.Batch) int {
	records, ok := batch.ParseKafka(b.Records)
	if !ok || w.Publisher || b.Removed != "" || !w.clientKnows(records.Codec) {
		return 0
	}
	if !w.asProduced && records.Codec != w.codec {
		return 0
	}
	return headerBytes + len(records.Compressed)
}

// AddStored appends all records of a batch, compressed as they are stored. StoredSize must have allowed it.
func (w *Writer) AddStored(b *batch.Batch) {
	records, _ := batch.ParseKafka(b.Records)
	w.begin(openBatch{count: int(b.Count), base: b.BaseOffset, last: b.End() - 1, baseMs: records.BaseTimeMs,
		maxMs: b.MaxTimestamp(), appendTime: b.Flags&batch.HasEventTime == 0, stored: records.Codec})
	w.out = append(w.out, records.Compressed...)
}

// Add appends a record and returns true, unless the output would then exceed maxBytes. The records of a partition must
// be added in the order of their offsets.
func (w *Writer) Add(at topic.Offset, m *batch.Meta, r *batch.Record, maxBytes int) bool {
	ms, appendTime := m.Timestamp(r)
	var timeDelta, offsetDelta int64
	joins := w.open.accepts(at, ms, appendTime) && (w.codec == kafkacodec.None || w.packsWith(m))
	if joins {
		timeDelta = ms - w.open.baseMs
		offsetDelta = int64(at - w.open.base)
	} else {
		maxBytes -= headerBytes // The record needs a new batch.
	}

	// Many records have no headers, and then need not pay for the calls.
	headers, size := int64(0), 0
	if w.Publisher || len(r.Headers) > 0 {
		headers, size = w.measureHeaders(m, r)
	}

	// A record begins with its length, so it is measured before it is written. The 1 is its byte of attributes.
	size += 1 + varintLen(timeDelta) + varintLen(offsetDelta) + fieldLen(r.Key) + fieldLen(r.Body) + varintLen(headers)
	if len(w.out)+varintLen(int64(size))+size > maxBytes {
		return false
	}
	if !joins {
		w.begin(openBatch{base: at, baseMs: ms, maxMs: ms, appendTime: appendTime, publisher: m.Publisher,
			origin: originOf(m)})
	}

	out := binary.AppendVarint(w.out, int64(size))
	out = append(out, 0) // attributes
	out = binary.AppendVarint(out, timeDelta)
	out = binary.AppendVarint(out, offsetDelta)
	out = appendNullable(out, r.Key)
	out = appendNullable(out, r.Body)
	out = binary.AppendVarint(out, headers)
	if headers > 0 {
		out = w.appendHeaders(out, m, r)
	}
	w.out = out

	w.open.count++
	w.open.last = at
	w.open.maxMs = max(w.open.maxMs, ms)
	return true
}

func (w *Writer) measureHeaders(m *batch.Meta, r *batch.Record) (count int64, size int) {
	if w.Publisher {
		count, size = 1, fieldLen(PublisherHeader)+fieldLen(m.Publisher)
	}
	for _, h := range r.Headers {
		count++
		size += fieldLen(h.Name) + fieldLen(h.Value)
	}
	return count, size
}

func (w *Writer) appendHeaders(out []byte, m *batch.Meta, r *batch.Record) []byte {
	for _, h := range r.Headers {
		out = appendNullable(appendField(out, h.Name), h.Value)
	}
	if w.Publisher {
		out = appendField(appendField(out, PublisherHeader), m.Publisher)
	}
	return out
}

// commitMarker is the record of a control batch that commits a transaction. With no producer, it commits nothing.
const commitMarker = "\x20\x00\x00\x00" + "\x08\x00\x00\x00\x01" + "\x0c\x00\x00\x00\x00\x00\x00" + "\x00"

// earlyMarker is commitMarker with an offset delta of -1, so that it lies before its batch.
const earlyMarker = "\x20\x00\x00\x01" + "\x08\x00\x00\x00\x01" + "\x0c\x00\x00\x00\x00\x00\x00" + "\x00"

// markerVersion is the version of Fetch from which all known clients hide control batches from the application.
const markerVersion = 11

// EndPart ends the batches of one partition, for which the offsets from..next-1 were read. If the last of these offsets
// have no record, the client must still advance to next, or it would ask for them again. Clients fail on empty batches,
// so EndPart writes a control batch, if maxBytes allows. docs/internals/kafka.md has the details.
func (w *Writer) EndPart(from, next topic.Offset, maxBytes int) {
	marker := openBatch{count: 1, base: next - 1, last: next - 1, baseMs: noTime, maxMs: noTime, control: true}
	hasRecords := w.open.count > 0
	switch {
	case next == from || hasRecords && w.open.last == next-1: // There is no gap at the end.
	case hasRecords && w.Version < markerVersion: // For old clients, the last batch is stretched over the gap.
		w.open.last = min(next-1, w.open.base+math.MaxInt32-1)
	case len(w.out)+headerBytes+len(commitMarker) > maxBytes:
	case w.Version < markerVersion && next == 1: // kafka-python 2.0 would stay at 0 and ask again without a pause
	case w.Version < markerVersion:
		// Old clients might show the marker as a record. It goes before the offset that they asked for, so they skip it.
		// Its batch starts at that offset, because franz-go refuses a batch at -1.
		marker.base = from
		marker.last = min(next-1, from+math.MaxInt32-1)
		w.begin(marker)
		w.out = append(w.out, earlyMarker...)
	default:
		w.begin(marker)
		w.out = append(w.out, commitMarker...)
	}

	if w.open.count > 0 {
		w.finish()
	}
}

// begin finishes the open batch and opens b.
func (w *Writer) begin(b openBatch) {
	if w.pooled == nil {
		w.pooled = outputs.Get().(*[]byte)
		w.out = (*w.pooled)[:0]
	}
	if w.open.count > 0 {
		w.finish()
	}
	b.start = len(w.out)
	var header [headerBytes]byte
	w.open = b
	w.out = append(w.out, header[:]...)
}

// finish compresses the open batch if that pays off, and writes its header.
func (w *Writer) finish() {
	b, attributes := w.open, uint16(w.open.stored)
	records := w.out[b.start+headerBytes:]
	if b.stored == kafkacodec.None && w.codec != kafkacodec.None && len(records) >= packedBytesMin {
		if packed := packInPlace(w.codec, records); packed != nil {
			w.out = w.out[:b.start+headerBytes+len(packed)]
			attributes = uint16(w.codec)
		}
	}

	raw := w.out[b.start:]
	be.PutUint64(raw, uint64(b.base))
	be.PutUint32(raw[lengthAt:], uint32(len(raw)-leaderEpochAt))
	be.PutUint32(raw[leaderEpochAt:], uint32(w.LeaderEpoch))
	raw[magicAt] = magic
	if b.appendTime {
		attributes |= appendTimeBit
	} else if b.control {
		attributes |= controlBit | transactionalBit
	}

	be.PutUint16(raw[attributesAt:], attributes)
	be.PutUint32(raw[lastDeltaAt:], uint32(b.last-b.base))
	be.PutUint64(raw[baseTimeAt:], uint64(b.baseMs))
	be.PutUint64(raw[maxTimeAt:], uint64(b.maxMs))

	// Producer id, epoch and sequence are -1, which means none. The checksum covers them, so it comes last.
	be.PutUint64(raw[producerAt:], math.MaxUint64)
	be.PutUint16(raw[epochAt:], math.MaxUint16)
	be.PutUint32(raw[sequenceAt:], math.MaxUint32)
	be.PutUint32(raw[countAt:], uint32(b.count))
	be.PutUint32(raw[crcAt:], crc32.Checksum(raw[attributesAt:], castagnoli))
	w.open = openBatch{}
}

// Len is the length of the output.
func (w *Writer) Len() int { return len(w.out) }

// Bytes returns the output. It is valid until Reset.
func (w *Writer) Bytes() []byte { return w.out }

// Reset frees the output.
func (w *Writer) Reset() {
	if w.pooled != nil {
		*w.pooled = w.out
		outputs.Put(w.pooled)
	}
	*w = Writer{Publisher: w.Publisher, Version: w.Version, LeaderEpoch: w.LeaderEpoch}
}

// varintLen is the length of a signed varint: zigzag encoding, 7 bits in each byte, and at least one byte.
func varintLen(v int64) int { return (bits.Len64(uint64(v<<1^v>>63)|1) + 6) / 7 }

func fieldLen[T string | []byte](v T) int { return varintLen(int64(len(v))) + len(v) }

func appendField[T string | []byte](dst []byte, v T) []byte {
	return append(binary.AppendVarint(dst, int64(len(v))), v...)
}

func appendNullable(dst, v []byte) []byte {
	if v == nil {
		return binary.AppendVarint(dst, -1)
	}
	return appendField(dst, v)
}
