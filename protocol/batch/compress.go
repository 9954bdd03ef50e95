package batch

import (
	"encoding/binary"

	"github.com/klauspost/compress/zstd"
)

const (
	encoderWindow  = 256 << 10  // the size of the client's default batch
	skippableMagic = 0x184d2a50 // begins a zstd frame that decoders ignore
)

// Compressor compresses blobs. The zero value is ready, and takes about 1 MiB from its first use on. One goroutine uses
// it at a time. Its output may change with the version of zstd.
type Compressor struct{ encoder *zstd.Encoder }

// Append appends the compressed form of a plain blob if that is at least a fifth smaller, and reports whether it did.
func (c *Compressor) Append(dst, blob []byte) ([]byte, bool) {
	if c.encoder == nil {
		// NewWriter fails only for invalid options. The CRC of zstd is off, because TLS and the stored batch have their own
		// checksums.
		c.encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(encoderWindow), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	}

	start := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, compressedTag, codecZstd), uint32(len(blob)))
	dst = c.encoder.EncodeAll(blob, dst)

	// Readers refuse a blob that unpacks to more than ratioMax times its size, so pad one that compresses better.
	if missing := missingBytes(len(dst)-start, len(blob)); missing > 0 {
		dst = appendPadding(dst, missing)
	}

	if !paysOff(len(dst)-start, len(blob)) {
		return dst[:start], false
	}
	return dst, true
}

// missingBytes returns how much a compressed blob must grow to stay within ratioMax.
func missingBytes(packed, unpacked int) int { return max(unpacked/ratioMax+1-packed, 0) }

// paysOff reports whether a compressed blob is at least a fifth smaller than its records.
func paysOff(packed, unpacked int) bool { return packed <= unpacked-unpacked/5 }

// appendPadding appends a skippable frame with n bytes of content.
func appendPadding(dst []byte, n int) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, skippableMagic)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(n))
	return append(dst, make([]byte, n)...)
}
