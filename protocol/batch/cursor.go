package batch

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// Cursor iterates over the records of a blob. It is safe on any bytes: an error ends the iteration and is returned by
// Err.
type Cursor struct {
	in    codec.Cursor
	count int    // how many records were read, for error texts
	names *Names // may be nil
}

// Records starts at the first record of a plain blob (see Unpack).
func Records(blob []byte) Cursor { return Cursor{in: codec.NewCursor(blob)} }

// Next decodes the next record into r and reports whether there was one. Key, Body and header values are slices of the
// blob. It reuses the slice r.Headers, and its names where they are equal.
func (c *Cursor) Next(r *Record) bool {
	if !c.in.More() {
		return false
	}

	err := guard.Decode(guard.StoredRecords, func() error {
		c.decode(r)
		return nil
	})
	if err != nil {
		c.in.Fail(err)
	}

	c.count++
	return c.in.Err() == nil
}

// decode reads one record into r. The codec's cursor keeps the first error, so the caller checks only once.
func (c *Cursor) decode(r *Record) {
	extraFields := c.in.Array(codec.FieldsMax) - recordFields
	if extraFields < 0 {
		c.in.Fail(codec.ErrCount)
	}

	// Key and body do without binOrNil, which the compiler does not inline.
	r.Key = nil
	if !c.in.Nil() {
		r.Key = c.in.Bin(math.MaxInt32)
	}

	r.Headers = r.Headers[:0]
	if !c.in.Nil() {
		c.headers(r)
	}

	r.Body = nil
	if !c.in.Nil() {
		r.Body = c.in.Bin(math.MaxInt32)
	}

	r.TTL, r.EventTime = 0, time.Time{}
	if !c.in.Nil() {
		r.TTL = time.Duration(c.in.UintMax(ttlMsMax)) * time.Millisecond
	}
	if extraFields > 0 && !c.in.Nil() {
		r.EventTime = EventTime(c.in.Int())
	}

	// The first extra field was the event time. Skip those that later versions may add.
	for ; extraFields > 1; extraFields-- {
		c.in.Skip()
	}
}

// headers reads the list of headers into r.
func (c *Cursor) headers(r *Record) {
	n := beginHeaders(&c.in)
	for i := 0; i < n && c.in.Err() == nil; i++ {
		// Reslice instead of appending: the slot still has the previous record's name, which is reused if it is equal.
		r.Headers = slices.Grow(r.Headers, 1)[:i+1]
		name := &r.Headers[i].Name
		if c.names == nil {
			c.in.StrInto(name, math.MaxInt32)
		} else {
			c.names.Set(name, c.in.Str(math.MaxInt32))
		}
		r.Headers[i].Value = binOrNil(&c.in)
	}
}

// beginRecord reads the head of a record and reports whether the record has an event time.
func beginRecord(c *codec.Cursor) (timed bool) {
	n := c.Array(timedFields)
	if n < recordFields {
		c.Fail(codec.ErrCount)
	}
	return n == timedFields
}

// beginHeaders reads the head of a list of headers and returns their number. A record without headers has nil instead.
func beginHeaders(c *codec.Cursor) int {
	n := c.Array(math.MaxInt32)
	if n == 0 || n%2 != 0 {
		c.Fail(codec.ErrCount)
	}
	return n / 2
}

func binOrNil(c *codec.Cursor) []byte {
	if c.Nil() {
		return nil
	}
	return c.Bin(math.MaxInt32)
}

// Rest returns the part of the blob that was not read.
func (c *Cursor) Rest() []byte { return c.in.Rest() }

// Err is the error that ended the iteration, or nil.
func (c *Cursor) Err() error {
	if err := c.in.Err(); err != nil {
		return &FormatError{fmt.Sprintf("record %d", c.count-1), err}
	}
	return nil
}
