package recordbatch

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const blobBytes = 256 << 10 // as the native client builds them

// Converter converts record batches to blobs. The zero value is ready. One goroutine uses it at a time.
type Converter struct {
	unpacker unpacker
	record   batch.Record
	names    batch.Names
	out      []byte
	blobs    []protocol.PlainBatch
}

// Convert returns the records of b in blobs that have at most most bytes together. They are valid until the next call.
// Each is within the limits of a blob unless a single record is not; batch.Scan checks the limits of records.
func (c *Converter) Convert(b *Batch, lim *batch.Limits, most int) ([]protocol.PlainBatch, error) {
	if len(b.records) > most {
		return nil, tooLarge(len(b.records), most)
	}
	plain, err := c.unpacker.unpack(b.compression, b.records, most)
	if err != nil {
		return nil, err
	}
	c.out, c.blobs = slices.Grow(c.out[:0], len(plain)+len(plain)/8), c.blobs[:0]
	defer c.forgetRecord()
	in, start, count := reader{rest: plain}, 0, uint32(0)
	for i := range b.count {
		if err := c.readRecord(in.bytes(), b, i, lim); err != nil {
			return nil, err
		}
		end := len(c.out)
		if c.out = batch.AppendRecord(c.out, &c.record); len(c.out) > most {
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
	c.record.Key, c.record.Body = nil, nil
}

// readRecord reads record i into c.record.
func (c *Converter) readRecord(raw []byte, b *Batch, i int, lim *batch.Limits) error {
	if len(raw) == 0 {
		return invalid("record %d of %d is missing or incomplete", i, b.count)
	}
	in, r := reader{rest: raw[1:]}, &c.record
	r.EventTime = time.Time{}
	if ms := b.baseTimeMs + in.varint(); ms != noTime {
		r.EventTime = batch.EventTime(ms)
	}
	in.varint() // the broker assigns offsets
	r.Key, r.Body = in.bytes(), in.bytes()
	headers := in.varint()
	if headers > int64(lim.HeaderCount) {
		return &batch.LimitError{What: "headers", Got: int(headers), Max: lim.HeaderCount}
	}
	r.Headers = r.Headers[:0]
	for n := range max(headers, 0) {
		r.Headers = slices.Grow(r.Headers, 1)[:n+1]
		in.header(&r.Headers[n], &c.names)
	}
	if in.failed || headers < 0 || len(in.rest) > 0 {
		return invalid("the fields of record %d do not match its length", i)
	}
	return nil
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
