package recordbatch

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
)

// codecs has the compressions by their names in compression.type.
var codecs = map[string]kafkacodec.Codec{
	"gzip":   kafkacodec.Gzip,
	"snappy": kafkacodec.Snappy,
	"lz4":    kafkacodec.LZ4,
	"zstd":   kafkacodec.Zstd,
}

// A batch is compressed only if its records have packedBytesMin, and then takes no more records after packedBytesMax.
const (
	packedBytesMin = 128
	packedBytesMax = 256 << 10 // it may be exceeded by one record
)

// packer compresses at the fastest level of each codec. It makes an encoder when it first needs it.
type packer struct {
	out  bytes.Buffer
	gzip *gzip.Writer
	lz4  *lz4.Writer
	zstd *zstd.Encoder
}

var packers = sync.Pool{New: func() any { return new(packer) }}

// packInPlace overwrites plain with its compressed form and returns that, or nil if it would be no smaller.
func packInPlace(codec kafkacodec.Codec, plain []byte) []byte {
	p := packers.Get().(*packer)
	defer packers.Put(p)
	p.out.Reset()
	if packed, err := p.pack(codec, plain); err == nil && len(packed) < len(plain) {
		return append(plain[:0], packed...)
	}
	return nil
}

func (p *packer) pack(codec kafkacodec.Codec, plain []byte) (_ []byte, err error) {
	// Clients accept one bare block as well as the framing of snappy-java.
	if codec == kafkacodec.Snappy {
		p.out.Grow(s2.MaxEncodedLen(len(plain)))
		return s2.EncodeSnappy(p.out.AvailableBuffer(), plain), nil
	}

	w, err := p.begin(codec, len(plain))
	if err == nil {
		_, err = w.Write(plain)
	}
	if err == nil {
		err = w.Close()
	}
	return p.out.Bytes(), err
}

// begin returns an encoder that writes to p.out.
func (p *packer) begin(codec kafkacodec.Codec, size int) (_ io.WriteCloser, err error) {
	switch codec {
	case kafkacodec.Gzip:
		if p.gzip == nil {
			p.gzip, _ = gzip.NewWriterLevel(nil, gzip.BestSpeed) // only an invalid level is an error
		}
		p.gzip.Reset(&p.out)
		return p.gzip, nil
	case kafkacodec.LZ4:
		if p.lz4 == nil {
			p.lz4 = lz4.NewWriter(nil)
		}
		p.lz4.Reset(&p.out)
		return p.lz4, p.lz4.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false))
	}

	if p.zstd == nil { // only invalid options are an error
		p.zstd, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(packedBytesMax), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	}

	p.zstd.ResetContentSize(&p.out, int64(size)) // without the size, kafka-python unpacks at most 1 MiB
	return p.zstd, nil
}
