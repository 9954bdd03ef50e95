package kafkacodec

import "github.com/klauspost/compress/zstd"

const (
	gzipFlagsAt = 3

	zstdWindowMax     = 8 << 20 // what RFC 8878 recommends every decoder to support
	zstdUnsizedMax    = 1 << 20 // kafka-python decompresses no more of a frame that does not state its size
	zstdBlockHeader   = 3
	zstdChecksumBytes = 4
	zstdRunLength     = 1 // the type of a block that stores one byte, whatever its size
)

// Portable reports whether the input of the last successful Decompress is a form that every Kafka client decodes to
// the same bytes: one gzip member without options, or one zstd frame. Clients disagree about further members and
// frames. They also disagree about checksums, linked blocks and extensions of LZ4 and snappy, so those never qualify.
func (d *Decompressor) Portable() bool { return d.portable }

// isPortableZstd is Portable for valid zstd input that decompresses to plainBytes.
func isPortableZstd(packed []byte, plainBytes int) bool {
	var h zstd.Header
	rest, err := h.DecodeAndStrip(packed)
	if err != nil || h.Skippable || h.DictionaryID != 0 || h.WindowSize > zstdWindowMax {
		return false
	}
	if !h.HasFCS && plainBytes > zstdUnsizedMax {
		return false
	}

	// The library cannot tell where a frame ends. A block header has 1 bit for "last", 2 for the type and 21 for the size.
	in := Reader{Rest: rest}
	for last := false; !last; {
		b := in.take(zstdBlockHeader)
		if in.Failed {
			return false
		}

		header := int64(b[0]) | int64(b[1])<<8 | int64(b[2])<<16
		last = header&1 == 1
		if header>>1&3 == zstdRunLength {
			in.take(1)
		} else {
			in.take(header >> 3)
		}
	}

	if h.HasCheckSum {
		in.take(zstdChecksumBytes)
	}
	return !in.Failed && len(in.Rest) == 0
}
