package recordbatch

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/batch/kafkacodec"
)

// blobBytes is the size at which a new blob begins. It matches the batches of the native client.
const blobBytes = 256 << 10

// Converter converts Kafka's record batches to blobs: runs of records in the native encoding. The zero value is ready.
// One goroutine uses it at a time.
type Converter struct {
	NeedsKeys bool // Set for a compacted topic: a record without a key is an error.
	OthersMax int  // the most entries in RecordError.Others

	// KeepsCodec lets Convert return a batch as its producer compressed it, too. Every node must know batch.KafkaRecords.
	KeepsCodec bool

	decompressor kafkacodec.Decompressor
	sanitized    bool // Conversion has changed or normalized a record of the current batch.
	kept         []byte
	record       batch.Record
	names        batch.Names
	out          []byte
	blobs        []protocol.PlainBatch
}

// RecordError refuses a batch for one of its records.
type RecordError struct {
	Index int // in the batch
	Err   error

	Others []RecordError // the later records that are refused, too
}

func (e *RecordError) Error() string {
	return fmt.Sprintf("record %d of the batch: %v", e.Index, e.Err)
}

func (e *RecordError) Unwrap() error { return e.Err }

// Convert returns the records of b as blobs of at most maxBytes in total. Each blob is within the limits, and is valid
// until the next call. Convert drops PublisherHeader, so that a program may publish the records that it has fetched.
//
// Unless kept is nil, there is one blob, and kept has the same records as the producer compressed them.
func (c *Converter) Convert(b *Batch, lim *batch.Limits, maxBytes int) (blobs []protocol.PlainBatch, kept []byte,
	err error) {
	err = guard.Decode(guard.KafkaBatch, func() error {
		blobs, kept, err = c.convert(b, lim, maxBytes)
		return err
	})
	if panicked, ok := errors.AsType[*guard.PanicError](err); ok {
		// Converters are pooled, and the next batch must not meet what the panic has left in this one.
		*c = Converter{NeedsKeys: c.NeedsKeys}
		return nil, nil, invalid("%w", panicked)
	}
	return blobs, kept, err
}

// convert is Convert without the protection against panics. It splits a Kafka batch into blobs, each of which has the
// encoded records of one native batch. They point into c.out, so they are valid only until the next call.
func (c *Converter) convert(b *Batch, lim *batch.Limits, maxBytes int) ([]protocol.PlainBatch, []byte, error) {
	if len(b.records) > maxBytes {
		return nil, nil, tooLarge(len(b.records), maxBytes)
	}

	plain, err := c.decompressor.Decompress(b.compression, b.records, maxBytes)
	if errors.Is(err, kafkacodec.ErrTooLarge) {
		return nil, nil, tooLarge(maxBytes+1, maxBytes)
	}
	if err != nil {
		return nil, nil, invalid("%w", err)
	}

	c.out = slices.Grow(c.out[:0], len(plain)+len(plain)/8)
	c.blobs = c.blobs[:0]
	c.sanitized = false
	defer c.forgetRecord()

	in := kafkacodec.Reader{Rest: plain}
	start := 0         // where the open blob begins in c.out
	count := uint32(0) // its number of records
	for i := range b.count {
		if err := c.readRecord(in.Bytes(), i, b, lim); err != nil {
			return nil, nil, &RecordError{Index: i, Err: err, Others: c.refusedAfter(i, &in, b, lim)}
		}

		end := len(c.out)
		c.out = batch.AppendRecord(c.out, &c.record)
		if len(c.out) > maxBytes {
			return nil, nil, tooLarge(len(c.out), maxBytes)
		}

		// The size of a record is known only once it is encoded. If it does not fit, the blob ends before it.
		if count > 0 && len(c.out)-start > min(lim.Bytes, blobBytes) || int(count) == lim.Records {
			c.blobs = append(c.blobs, protocol.PlainBatch{Count: count, Records: c.out[start:end]})
			start, count = end, 0
		}
		count++
	}

	if len(in.Rest) > 0 {
		return nil, nil, invalid("%d bytes follow its %d records", len(in.Rest), b.count)
	}

	c.sanitized = c.sanitized || in.Padded
	if kept := c.keep(b, len(plain), lim); kept != nil {
		c.blobs = append(c.blobs[:0], protocol.PlainBatch{Count: uint32(b.count), Records: c.out})
		return c.blobs, kept, nil
	}

	c.blobs = append(c.blobs, protocol.PlainBatch{Count: count, Records: c.out[start:]})
	return c.blobs, nil, nil
}

// refusedAfter checks the records that follow a refused one, so that the producer learns of all at once.
func (c *Converter) refusedAfter(refused int, in *kafkacodec.Reader, b *Batch, lim *batch.Limits) (
	others []RecordError) {
	for i := refused + 1; i < b.count && len(others) < c.OthersMax && !in.Failed; i++ {
		if err := c.readRecord(in.Bytes(), i, b, lim); err != nil {
			others = append(others, RecordError{Index: i, Err: err})
		}
	}
	return others
}

// forgetRecord keeps a converter from holding on to requests and header names.
func (c *Converter) forgetRecord() {
	clear(c.record.Headers[:cap(c.record.Headers)])
	c.record.Key = nil
	c.record.Body = nil
}

// readRecord reads and checks the record with the given index into c.record.
func (c *Converter) readRecord(raw []byte, index int, b *Batch, lim *batch.Limits) error {
	r := &c.record
	canonical, err := c.names.ReadKafka(r, raw, index, b.baseTimeMs, lim.Headers()+1) // one may be PublisherHeader
	if err != nil {
		return err
	}

	// Only the broker may say who published a record, so a client's header of that name is dropped.
	headers := len(r.Headers)
	r.Headers = slices.DeleteFunc(r.Headers, func(h batch.Header) bool { return h.Name == PublisherHeader })
	if !canonical || len(r.Headers) < headers {
		c.sanitized = true
	}

	if c.NeedsKeys && r.Key == nil {
		return invalid("the topic is compacted, so every record needs a key")
	}
	return batch.Check(r, lim)
}
