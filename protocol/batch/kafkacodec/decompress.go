package kafkacodec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// Codec is a compression, numbered as in the attributes of a record batch.
type Codec uint8

// The codecs.
const (
	None Codec = iota
	Gzip
	Snappy
	LZ4
	Zstd
)

// The framing of snappy-java: this magic, two version numbers, and then blocks with their lengths.
const (
	xerialMagic       = "\x82SNAPPY\x00"
	xerialHeaderBytes = 16
)

// ErrTooLarge means that the records exceed the limit of Decompress.
var ErrTooLarge = errors.New("the decompressed records are too large")

// zstdDecoders use the caller's buffer as their window, and start no goroutines. Only invalid options are an error.
var zstdDecoders = guard.NewPool(guard.Zstd, func() *zstd.Decoder {
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true))
	return decoder
})

// Decompressor decompresses into a buffer that it keeps. The zero value is ready. One goroutine uses it at a time.
type Decompressor struct {
	buf      []byte
	source   bytes.Reader
	gzip     gzip.Reader
	portable bool
}

// Decompress returns the plain records, or ErrTooLarge if they exceed maxBytes. The result is valid until the next
// call. It starts with a small buffer and retries with larger ones, so that a small batch does not allocate the limit.
func (d *Decompressor) Decompress(codec Codec, packed []byte, maxBytes int) ([]byte, error) {
	d.portable = false
	if codec == None {
		return packed, nil
	}

	// zstd reports a buffer that fills up within a block as corrupt input. With room for one more block, too much output
	// shows in the length instead.
	const slack = 129 << 10
	for size := max(cap(d.buf)-slack, 4*len(packed), 1<<10); ; size *= 8 {
		size = min(size, maxBytes)
		d.buf = slices.Grow(d.buf[:0], size+slack)
		plain, err := d.decompress(codec, packed, d.buf[:0:size+slack])
		full := len(plain) > size || errors.Is(err, ErrTooLarge) || errors.Is(err, zstd.ErrDecoderSizeExceeded)
		switch {
		case full && size == maxBytes:
			return nil, ErrTooLarge
		case !full && err != nil:
			return nil, fmt.Errorf("decompress: %w", err)
		case !full:
			return plain, nil
		}
	}
}

// decompress appends to dst within its capacity.
func (d *Decompressor) decompress(codec Codec, packed, dst []byte) ([]byte, error) {
	switch codec {
	case Gzip:
		return d.appendGzip(dst, packed)
	case Snappy:
		return appendSnappy(dst, packed)
	case LZ4:
		return appendLZ4(dst, packed)
	case Zstd:
		plain, err := appendZstd(dst, packed)
		d.portable = err == nil && isPortableZstd(packed, len(plain))
		return plain, err
	}

	return nil, fmt.Errorf("compression %d is unknown; use gzip, snappy, lz4 or zstd", codec)
}

func (d *Decompressor) appendGzip(dst, packed []byte) ([]byte, error) {
	d.source.Reset(packed)
	defer d.source.Reset(nil)

	// Read the first member alone, to learn whether others follow.
	if err := d.gzip.Reset(&d.source); err != nil {
		return nil, err
	}
	d.gzip.Multistream(false)
	dst, err := appendAll(dst, &d.gzip)
	if err != nil || d.source.Len() == 0 {
		d.portable = packed[gzipFlagsAt] == 0
		return dst, err
	}

	d.portable = false
	if err := d.gzip.Reset(&d.source); err != nil {
		return nil, err
	}
	return appendAll(dst, &d.gzip)
}

func appendZstd(dst, packed []byte) (plain []byte, err error) {
	err = zstdDecoders.Decode(func(decoder *zstd.Decoder) error {
		plain, err = decoder.DecodeAll(packed, dst)
		return err
	})
	return plain, err
}

func appendAll(dst []byte, r io.Reader) ([]byte, error) {
	for len(dst) < cap(dst) {
		n, err := r.Read(dst[len(dst):cap(dst)])
		dst = dst[:len(dst)+n]
		if err == io.EOF {
			return dst, nil
		} else if err != nil {
			return nil, err
		}
	}
	return nil, ErrTooLarge
}

func appendSnappy(dst, packed []byte) (_ []byte, err error) {
	if len(packed) < xerialHeaderBytes || !bytes.HasPrefix(packed, []byte(xerialMagic)) {
		return appendSnappyBlock(dst, packed)
	}

	for packed = packed[xerialHeaderBytes:]; len(packed) > 0 && err == nil; {
		if len(packed) < 4 || int64(binary.BigEndian.Uint32(packed)) > int64(len(packed)-4) {
			return nil, io.ErrUnexpectedEOF
		}
		end := 4 + int(binary.BigEndian.Uint32(packed))
		dst, err = appendSnappyBlock(dst, packed[4:end])
		packed = packed[end:]
	}

	return dst, err
}

func appendSnappyBlock(dst, block []byte) ([]byte, error) {
	n, err := snappy.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	if n > cap(dst)-len(dst) {
		return nil, ErrTooLarge
	}
	_, err = snappy.Decode(dst[len(dst):len(dst)+n], block)
	return dst[:len(dst)+n], err
}
