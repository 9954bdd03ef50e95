package recordbatchtest

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"io"
	"slices"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Streamed returns a function that compresses with a writer. Writing to memory cannot fail.
func Streamed[W io.WriteCloser](open func(io.Writer) W) func([]byte) []byte {
	return func(plain []byte) []byte {
		var out bytes.Buffer
		w := open(&out)
		_, _ = w.Write(plain)
		_ = w.Close()
		return out.Bytes()
	}
}

func xerial(plain []byte) []byte {
	out := []byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01")
	for chunk := range slices.Chunk(plain, 1000) {
		block := snappy.Encode(nil, chunk)
		out = append(binary.BigEndian.AppendUint32(out, uint32(len(block))), block...)
	}
	return out
}

// Compressions has the ways in which producers compress a batch, with the codec for its attributes.
var Compressions = map[string]struct {
	Codec    int16
	Compress func([]byte) []byte
}{
	"none":   {0, bytes.Clone},
	"gzip":   {1, Streamed(gzip.NewWriter)},
	"snappy": {2, func(b []byte) []byte { return snappy.Encode(nil, b) }},
	"xerial": {2, xerial},
	"lz4": {3, Streamed(func(out io.Writer) *lz4.Writer {
		w := lz4.NewWriter(out)
		_ = w.Apply(lz4.BlockSizeOption(lz4.Block64Kb))
		return w
	})},
	"lz4 with large blocks and all fields": {3, func(plain []byte) []byte {
		return Streamed(func(out io.Writer) *lz4.Writer {
			w := lz4.NewWriter(out)
			_ = w.Apply(lz4.BlockChecksumOption(true), lz4.SizeOption(uint64(len(plain))))
			return w
		})(plain)
	}},
	"zstd": {4, Streamed(func(out io.Writer) *zstd.Encoder {
		w, _ := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(2<<20))
		return w
	})},
}
