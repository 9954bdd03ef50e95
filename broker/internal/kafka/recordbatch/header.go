package recordbatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
)

// Positions in the header.
const (
	lengthAt      = 8
	leaderEpochAt = 12
	magicAt       = 16
	crcAt         = 17
	attributesAt  = 21
	lastDeltaAt   = 23
	baseTimeAt    = 27
	maxTimeAt     = 35
	producerAt    = 43
	epochAt       = 51
	sequenceAt    = 53
	countAt       = 57
	headerBytes   = 61
)

// Attributes of a batch.
const (
	compressionBits  = 0x07
	appendTimeBit    = 0x08
	transactionalBit = 0x10
	controlBit       = 0x20
)

const (
	magic  = 2
	noTime = -1
)

// ErrChecksum has a code of its own in Kafka. All other errors are or wrap a *batch.FormatError or a *batch.LimitError.
var ErrChecksum = errors.New("the record batch fails its checksum")

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	be         = binary.BigEndian
)

// Batch is a record batch from a producer.
type Batch struct {
	Producer      int64 // negative if the batch has no producer id
	Epoch         int16
	Sequence      int32
	Transactional bool

	compression kafkacodec.Codec
	count       int
	baseTimeMs  int64
	records     []byte
}

// Parse checks the header and the checksum of exactly one batch. The result points into raw. After an error it has
// the fields that could be read.
func Parse(raw []byte) (b Batch, err error) {
	err = guard.Decode(guard.KafkaBatch, func() error {
		b, err = parse(raw)
		return err
	})
	if guard.Panicked(err) {
		return Batch{Producer: -1}, invalid("%w", err)
	}
	return b, err
}

func parse(raw []byte) (Batch, error) {
	switch {
	// Older formats have the magic byte at the same position, but shorter headers, so this check comes first.
	case len(raw) > magicAt && raw[magicAt] != magic:
		return Batch{}, invalid("it has format %d; configure the client for Kafka 0.11 or later", raw[magicAt])
	case len(raw) < headerBytes || int64(be.Uint32(raw[lengthAt:])) != int64(len(raw)-leaderEpochAt):
		return Batch{}, invalid("%d bytes are not exactly one batch", len(raw))
	}

	attributes := be.Uint16(raw[attributesAt:])
	b := Batch{Producer: int64(be.Uint64(raw[producerAt:])), Epoch: int16(be.Uint16(raw[epochAt:])),
		Sequence: int32(be.Uint32(raw[sequenceAt:])), compression: kafkacodec.Codec(attributes & compressionBits),
		count: int(int32(be.Uint32(raw[countAt:]))), baseTimeMs: int64(be.Uint64(raw[baseTimeAt:])),
		records: raw[headerBytes:], Transactional: attributes&transactionalBit != 0}

	switch {
	case be.Uint32(raw[crcAt:]) != crc32.Checksum(raw[attributesAt:], castagnoli):
		return b, ErrChecksum
	case attributes&controlBit != 0:
		return b, invalid("clients may not send control batches")
	case b.Transactional && b.Producer < 0:
		return b, invalid("it belongs to a transaction, but has no producer id")
	case b.count <= 0:
		return b, invalid("it has no record")
	case b.Producer >= 0 && (b.Epoch < 0 || b.Sequence < 0):
		return b, invalid("it has a producer id, but epoch %d and sequence %d", b.Epoch, b.Sequence)
	}

	return b, nil
}

// NextSequence is the sequence of the producer's next batch.
func (b *Batch) NextSequence() int32 { return (b.Sequence + int32(b.count)) & math.MaxInt32 }

// Count is the number of its records.
func (b *Batch) Count() int { return b.count }

// Compressed reports whether the producer has compressed the records.
func (b *Batch) Compressed() bool { return b.compression != 0 }

// ConvertedBytes returns an upper bound on the size of the converted records, which is at most limit.
func (b *Batch) ConvertedBytes(limit int) int {
	const growthMax = 3 // the smallest record grows most: from 7 to 16 bytes
	if b.Compressed() {
		return limit
	}
	return min(growthMax*len(b.records), limit)
}

func invalid(format string, values ...any) error {
	return &batch.FormatError{What: "record batch", Err: fmt.Errorf(format, values...)}
}

func tooLarge(bytes, maxBytes int) error {
	return &batch.LimitError{What: "batch bytes", Got: bytes, Max: maxBytes}
}
