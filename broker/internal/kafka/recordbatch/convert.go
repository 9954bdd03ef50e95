package recordbatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const blobBytes = 256 << 10 // as the native client builds them

// Converter converts record batches to blobs. The zero value is ready. One goroutine uses it at a time.
type Converter struct {
	NeedsKeys bool // the topic is compacted; the error then names the first record without a key

	unpacker unpacker
	record   batch.Record
	names    batch.Names
	out      []byte
	blobs    []protocol.PlainBatch
}

// RecordError refuses a batch for one of its records.
type RecordError struct {
	Index int // in the batch
	Err   error
}

func (e *RecordError) Error() string {
	return fmt.Sprintf("record %d of the batch: %v", e.Index, e.Err)
}

func (e *RecordError) Unwrap() error { return e.Err }

// Convert returns the records of b in blobs that have at most most bytes together. They are valid until the next call.
// Each is within the limits. It leaves out PublisherHeader, so that a program may forward what it has fetched.
func (c *Converter) Convert(b *Batch, lim *batch.Limits, most int) (blobs []protocol.PlainBatch, err error) {
	err = guard.Decode(guard.KafkaBatch, func() error {
		blobs, err = c.convert(b, lim, most)
		return err
	})
	if panicked, ok := errors.AsType[*guard.PanicError](err); ok {
		// Converters are pooled, and the next batch must not meet what the panic has left in this one.
		*c = Converter{NeedsKeys: c.NeedsKeys}
		return nil, invalid("%w", panicked)
	}
	return blobs, err
}

func (c *Converter) convert(b *Batch, lim *batch.Limits, most int) ([]protocol.PlainBatch, error) {
	if len(b.records) > most {
		return nil, tooLarge(len(b.records), most)
	}

	plain, err := c.unpacker.unpack(b.compression, b.records, most)
	if err != nil {
		return nil, err
	}

	c.out = slices.Grow(c.out[:0], len(plain)+len(plain)/8)
	c.blobs = c.blobs[:0]
	defer c.forgetRecord()

	in := reader{rest: plain}
	start := 0
	count := uint32(0)
	for i := range b.count {
		if err := c.readRecord(in.bytes(), b, lim); err != nil {
			return nil, &RecordError{i, err}
		}

		end := len(c.out)
		c.out = batch.AppendRecord(c.out, &c.record)
		if len(c.out) > most {
			return nil, tooLarge(len(c.out), most)
		}
		if count > 0 && len(c.out)-start > min(lim.Bytes, blobBytes) || int(count) == lim.Records {
			c.blobs = append(c.blobs, protocol.PlainBatch{Count: count, Records: c.out[start:end]})
			start, count = end, 0
		}
		count++
	}

	if len(in.rest) > 0 {
		return nil, invalid("%d bytes follow its %d records", len(in.rest), b.count)
	}

	c.blobs = append(c.blobs, protocol.PlainBatch{Count: count, Records: c.out[start:]})
	return c.blobs, nil
}

// forgetRecord keeps a converter from holding on to requests and header names.
func (c *Converter) forgetRecord() {
	clear(c.record.Headers[:cap(c.record.Headers)])
	c.record.Key = nil
	c.record.Body = nil
}

// readRecord reads and checks a record into c.record.
func (c *Converter) readRecord(raw []byte, b *Batch, lim *batch.Limits) error {
	if len(raw) == 0 {
		return invalid("it is missing or incomplete")
	}

	in := reader{rest: raw[1:]}
	r := &c.record
	r.EventTime = time.Time{}
	if ms := b.baseTimeMs + in.varint(); ms != noTime {
		r.EventTime = batch.EventTime(ms)
	}

	in.varint() // the broker assigns offsets
	r.Key, r.Body = in.bytes(), in.bytes()
	headers := in.varint()
	if headers > int64(lim.Headers())+1 { // one may be PublisherHeader
		return &batch.LimitError{What: "headers", Got: int(headers), Max: lim.Headers()}
	}

	r.Headers = r.Headers[:0]
	for ; headers > 0 && !in.failed; headers-- {
		n := len(r.Headers)
		r.Headers = slices.Grow(r.Headers, 1)[:n+1]
		in.header(&r.Headers[n], &c.names)
		if r.Headers[n].Name == PublisherHeader {
			r.Headers = r.Headers[:n]
		}
	}

	if in.failed || headers < 0 || len(in.rest) > 0 {
		return invalid("its fields do not match its length")
	}
	if c.NeedsKeys && r.Key == nil {
		return invalid("the topic is compacted, so every record needs a key")
	}
	return batch.Check(r, lim)
}

// reader reads the fields of records. A field that it cannot read is zero.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.rest)
	if n <= 0 {
		r.failed = true
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *reader) bytes() []byte { return r.take(r.varint()) }

// take reads n bytes; -1 = null.
func (r *reader) take(n int64) (b []byte) {
	if n < -1 || n > int64(len(r.rest)) {
		r.failed = true
	} else if n >= 0 {
		b, r.rest = r.rest[:n], r.rest[n:]
	}
	return b
}

func (r *reader) header(h *batch.Header, names *batch.Names) {
	name := r.bytes()
	names.Set(&h.Name, name)
	h.Value = r.bytes()
	r.failed = r.failed || name == nil
}
