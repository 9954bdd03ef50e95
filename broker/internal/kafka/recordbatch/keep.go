package recordbatch

import (
	"math"
	"runtime"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// keptBytesMax is the unpacked size of the largest batch that is stored as it came. It admits the default batches of
// librdkafka and franz-go. A larger batch is split, because reading one record unpacks its whole blob.
const keptBytesMax = 1280 << 10

// keep returns the blob that stores a converted batch as its producer compressed it, or nil if consumers might not read
// from those bytes the records that were checked. plainBytes is the size of the decompressed batch.
func (c *Converter) keep(b *Batch, plainBytes int, lim *batch.Limits) []byte {
	fitsOneBlob := len(c.out) <= min(lim.Bytes, keptBytesMax) && b.count <= lim.Records
	if !c.KeepsCodec || !c.decompressor.Portable() || c.sanitized || !fitsOneBlob || plainBytes > len(c.out) {
		return nil
	}

	records := batch.KafkaRecords{Codec: b.compression, BaseTimeMs: b.baseTimeMs, Compressed: b.records}
	blob, paysOff := records.Append(c.kept[:0], len(c.out))
	c.kept = blob
	if !paysOff {
		return nil
	}
	return blob
}

// repackBytesMin is the smallest blob for which an encoder is worth starting.
const repackBytesMin = 1 << 10

// repackSlots bounds the memory of encoders, however many clients produce.
var repackSlots = make(chan struct{}, runtime.GOMAXPROCS(0))

// Repack overwrites a plain blob from Convert with its records in Kafka's encoding and the producer's codec, and
// returns the result. It returns nil and changes nothing if that does not pay off, or one Kafka batch cannot hold the
// records' times. Many goroutines may call it.
func (b *Batch) Repack(blob []byte) []byte {
	if len(blob) < repackBytesMin {
		return nil
	}

	repackSlots <- struct{}{}
	defer func() { <-repackSlots }()

	var w Writer
	defer w.Reset()

	var r batch.Record
	var names batch.Names
	meta := batch.Meta{Flags: batch.HasEventTime}
	records := names.Records(blob)
	for at := topic.Offset(0); records.Next(&r); at++ {
		w.Add(at, &meta, &r, math.MaxInt)
	}

	// The writer begins another batch for a time that is missing or too distant.
	plain := w.out[headerBytes:]
	if w.open.start > 0 || w.open.appendTime || len(plain) > len(blob) {
		return nil
	}

	packed := batch.KafkaRecords{Codec: b.compression, BaseTimeMs: w.open.baseMs}
	packed.Compressed = packInPlace(b.compression, plain)
	if packed.Compressed == nil {
		return nil
	}

	stored, paysOff := packed.Append(blob[:0], len(blob))
	if !paysOff {
		return nil
	}
	return stored
}
