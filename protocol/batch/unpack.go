package batch

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// A compressed blob. Its first byte is not valid msgpack, so no plain blob begins with it.
//
//	 0      1             2                   6
//	+------+-------------+-------------------+-------------+
//	| 0xc1 | 0x01 = zstd | unpacked size u32 | zstd frames |
//	+------+-------------+-------------------+-------------+
//
// Codec 2 has other bytes after the size; see KafkaRecords.
const (
	compressedTag = 0xc1
	codecZstd     = 1
	codecKafka    = 2
	sizeAt        = 2
	framesAt      = 6
)

// Limits of a compressed blob.
const (
	ratioMax         = 32       // bounds the work and memory that one byte from a client can cause
	unpackedBytesMax = 16 << 20 // protocol.RecordBytesMax; also the largest zstd window
)

// decoderSlack is spare capacity that lets the decoder use its faster way of copying.
const decoderSlack = 32

// decoders use the caller's buffer as their window, and fail within one block (128 KiB) after the buffer is full. They
// start no goroutines. NewReader fails only for invalid options.
var decoders = guard.NewPool(guard.Zstd, func() *zstd.Decoder {
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true),
		zstd.WithDecoderMaxWindow(unpackedBytesMax))
	return decoder
})

// IsCompressed reports whether a blob is compressed.
func IsCompressed(blob []byte) bool { return len(blob) > 0 && blob[0] == compressedTag }

// UnpackedLen returns the length of a blob's records without unpacking them. Limits and budgets count this length. It
// is never less than len(blob), and Unpack never returns more.
func UnpackedLen(blob []byte) int {
	if IsCompressed(blob) {
		if size, err := declaredSize(blob); err == nil {
			return size
		}
	}
	return len(blob)
}

// declaredSize checks the first bytes of a compressed blob and returns its unpacked size.
func declaredSize(blob []byte) (int, error) {
	if len(blob) <= framesAt {
		return 0, badCompression("%d bytes are too few", len(blob))
	}
	if blob[1] != codecZstd && blob[1] != codecKafka {
		return 0, badCompression("codec %d is unknown; this version knows %d (zstd)", blob[1], codecZstd)
	}

	size := int64(binary.BigEndian.Uint32(blob[sizeAt:]))
	packed := int64(len(blob))
	if sizeMax := min(packed*ratioMax, unpackedBytesMax); size < packed || size > sizeMax {
		return 0, badCompression("its unpacked size is %d, and must be from %d to %d", size, packed, sizeMax)
	}
	return int(size), nil
}

// Unpack returns the plain form of a blob: the blob itself, or new memory if it is compressed. It is safe on any bytes.
// The error is a *FormatError.
func Unpack(blob []byte) ([]byte, error) {
	if !IsCompressed(blob) {
		return blob, nil
	}
	return unpackInto(nil, blob)
}

// Unpack makes b.Records plain, without removed records. Readers call it before they walk the records.
// b.Raw stays as it was stored.
func (b *Batch) Unpack() error { return b.UnpackInto(new([]byte)) }

// UnpackInto is Unpack for readers that keep no records. It overwrites *buf, and replaces it if it is too small.
func (b *Batch) UnpackInto(buf *[]byte) (err error) {
	if !IsCompressed(b.Records) {
		return nil
	}
	*buf = slices.Grow((*buf)[:0], UnpackedLen(b.Records)+decoderSlack)
	if b.Records, err = unpackInto(*buf, b.Records); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	b.Records, err = b.withoutRemoved(b.Records)
	return err
}

// Scans share their buffers, and at most one for each core runs at a time, however many clients publish.
var (
	scanSlots   = make(chan struct{}, runtime.GOMAXPROCS(0))
	scanBuffers = sync.Pool{New: func() any { return new([]byte) }}
)

// scanCompressed is Scan for a compressed blob.
func scanCompressed(blob []byte, lim *Limits) (Info, error) {
	// Kafka's consumers get such a blob unchecked, so only the Kafka port may create one.
	if IsKafka(blob) {
		return Info{}, badCompression("only a broker may use codec %d; use zstd, or upgrade the CLI", codecKafka)
	}

	scanSlots <- struct{}{}
	defer func() { <-scanSlots }()

	buf := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(buf)

	*buf = slices.Grow(*buf, UnpackedLen(blob)+decoderSlack)
	plain, err := unpackInto(*buf, blob)
	if err != nil {
		return Info{}, err
	}

	info, err := scanPlain(plain, lim)
	if err == nil && info.MinTTLMs > 0 && allHaveTTL(plain, info.MinTTLMs) {
		info.Flags |= SameTTL
	}
	return info, err
}

// allHaveTTL reports whether every record has this time to live.
func allHaveTTL(plain []byte, ms uint64) bool {
	var r Record
	c := Records(plain)
	for c.Next(&r) {
		if ttlMs(r.TTL) != ms {
			return false
		}
	}
	return c.Err() == nil
}

// unpackInto unpacks a compressed blob. It overwrites buf if that is large enough.
func unpackInto(buf, blob []byte) ([]byte, error) {
	size, err := declaredSize(blob)
	if err != nil {
		return nil, err
	}
	buf = slices.Grow(buf[:0], size+decoderSlack)

	var plain []byte
	if IsKafka(blob) {
		plain, err = unpackKafka(buf, blob, size)
	} else {
		err = decoders.Decode(func(decoder *zstd.Decoder) (err error) {
			plain, err = decoder.DecodeAll(blob[framesAt:], buf[:0:size+decoderSlack])
			return err
		})
	}
	if err != nil {
		return nil, badCompression("%w", err)
	}
	if len(plain) != size {
		return nil, badCompression("it unpacks to %d bytes, but says %d", len(plain), size)
	}
	return plain, nil
}

func badCompression(format string, values ...any) error {
	return &FormatError{"compressed blob", fmt.Errorf(format, values...)}
}
