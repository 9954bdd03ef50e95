package recordbatch

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// Compressions.
const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// The framing of snappy-java: this magic, two version numbers, and then blocks with their lengths.
const (
	xerialMagic       = "\x82SNAPPY\x00"
	xerialHeaderBytes = 16
)

var errTooLarge = errors.New("too large")

// zstdDecoders use the caller's buffer as their window, and start no goroutines. Only invalid options are an error.
var zstdDecoders = guard.NewPool(guard.Zstd, func() *zstd.Decoder {
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true))
	return decoder
})

// unpacker decompresses into a buffer that it keeps.
type unpacker struct {
	buf    []byte
	source bytes.Reader
	gzip   gzip.Reader
}

// unpack decompresses records, and fails if they have more than maxBytes. The result is valid until the next call. It
// starts with a small buffer and retries with larger ones, so that a small batch does not allocate the limit.
func (u *unpacker) unpack(codec uint16, packed []byte, maxBytes int) ([]byte, error) {
	if codec == codecNone {
		return packed, nil
	}

	// zstd reports a buffer that fills up within a block as corrupt input. With room for one more block, too much output
	// shows in the length instead.
	const slack = 129 << 10
	for size := max(cap(u.buf)-slack, 4*len(packed), 1<<10); ; size *= 8 {
		size = min(size, maxBytes)
		u.buf = slices.Grow(u.buf[:0], size+slack)
		plain, err := u.decompress(codec, packed, u.buf[:0:size+slack])
		full := len(plain) > size || errors.Is(err, errTooLarge) || errors.Is(err, zstd.ErrDecoderSizeExceeded)
		switch {
		case full && size == maxBytes:
			return nil, tooLarge(maxBytes+1, maxBytes)
		case !full && err != nil:
			return nil, invalid("decompress: %w", err)
		case !full:
			return plain, nil
		}
	}
}

// decompress appends to dst within its capacity.
func (u *unpacker) decompress(codec uint16, packed, dst []byte) ([]byte, error) {
	u.source.Reset(packed)
	defer u.source.Reset(nil)

	switch codec {
	case codecGzip:
		if err := u.gzip.Reset(&u.source); err != nil {
			return nil, err
		}
		return appendAll(dst, &u.gzip)
	case codecSnappy:
		return appendSnappy(dst, packed)
	case codecLZ4:
		return appendLZ4(dst, packed)
	case codecZstd:
		return appendZstd(dst, packed)
	}

	return nil, fmt.Errorf("compression %d is unknown; use gzip, snappy, lz4 or zstd", codec)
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
	return nil, errTooLarge
}

func appendSnappy(dst, packed []byte) (_ []byte, err error) {
	if len(packed) < xerialHeaderBytes || !bytes.HasPrefix(packed, []byte(xerialMagic)) {
		return appendSnappyBlock(dst, packed)
	}

	for packed = packed[xerialHeaderBytes:]; len(packed) > 0 && err == nil; {
		if len(packed) < 4 || int64(be.Uint32(packed)) > int64(len(packed)-4) {
			return nil, io.ErrUnexpectedEOF
		}
		end := 4 + int(be.Uint32(packed))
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
		return nil, errTooLarge
	}
	_, err = snappy.Decode(dst[len(dst):len(dst)+n], block)
	return dst[:len(dst)+n], err
}
