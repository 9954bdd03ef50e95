package kafkacodec

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/pierrec/lz4/v4"
)

// An LZ4 frame, in little endian. Its checksums are not checked, because that of the batch covers them.
//
//	magic (4), flags (1), block size (1), [content size (8)], checksum (1),
//	[length (4), block, [checksum (4)]]..., 0 (4), [checksum (4)]
const (
	lz4Magic    = "\x04\x22\x4d\x18"
	lz4PlainBit = 1 << 31 // set in the length of a block that is not compressed

	lz4FixedBits        = 0xc3 // version, reserved, dictionary
	lz4Version          = 0x40
	lz4BlockChecksumBit = 0x10
	lz4ContentSizeBit   = 0x08
	lz4ChecksumBit      = 0x04
)

var errLZ4Format = errors.New("LZ4 must have the standard frame format, without a dictionary")

// appendLZ4 decompresses LZ4 frames into dst, and needs no other memory. It avoids lz4.Reader, because a sender could
// make that use 16 MiB, and 64 times its input as stack.
func appendLZ4(dst, packed []byte) (_ []byte, err error) {
	in := Reader{Rest: packed}
	for len(in.Rest) > 0 && err == nil {
		dst, err = appendLZ4Frame(dst, &in)
		if in.Failed {
			return nil, io.ErrUnexpectedEOF
		}
	}
	return dst, err
}

func appendLZ4Frame(dst []byte, in *Reader) (_ []byte, err error) {
	head := in.take(7)
	if in.Failed || string(head[:4]) != lz4Magic || head[4]&lz4FixedBits != lz4Version {
		return nil, errLZ4Format
	}

	flags := head[4]
	blockMax := 256 << (2 * (head[5] >> 4 & 7)) // The codes 4 to 7 stand for 64 KiB, 256 KiB, 1 MiB and 4 MiB.
	skipIf := func(bit byte, bytes int64) {
		if flags&bit != 0 {
			in.take(bytes)
		}
	}

	skipIf(lz4ContentSizeBit, 8)
	for n := lz4Length(in); n != 0; n = lz4Length(in) {
		block := in.take(n &^ lz4PlainBit)
		dst, err = appendLZ4Block(dst, block, n&lz4PlainBit != 0, blockMax)
		if err != nil {
			return nil, err
		}
		skipIf(lz4BlockChecksumBit, 4)
	}

	skipIf(lz4ChecksumBit, 4)
	return dst, nil
}

func lz4Length(in *Reader) int64 {
	b := in.take(4)
	if in.Failed {
		return 0
	}
	return int64(binary.LittleEndian.Uint32(b))
}

// appendLZ4Block appends a block, which may refer to those before it.
func appendLZ4Block(dst, block []byte, plain bool, blockMax int) ([]byte, error) {
	room := dst[len(dst):cap(dst)]
	switch {
	case len(block) >= len(room):
		return nil, ErrTooLarge
	case plain:
		return append(dst, block...), nil
	}

	n, err := lz4.UncompressBlockWithDict(block, room, dst)

	// The library has one error for a corrupt block and for too little room. Assume the latter while it is possible.
	if err != nil && len(room) < blockMax {
		return nil, ErrTooLarge
	}
	return dst[:len(dst)+n], err
}
