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
	c     codec.Cursor
	n     int
	names *Names // may be nil
}

// Records starts at the first record of a plain blob (see Unpack).
func Records(blob []byte) Cursor { return Cursor{c: codec.NewCursor(blob)} }

// Next decodes the next record into r and reports whether there was one. Key, Body and header values are slices of the
// blob. It reuses the slice r.Headers, and its names where they are equal.
func (c *Cursor) Next(r *Record) bool {
	if !c.c.More() {
		return false
	}

	err := guard.Decode(guard.StoredRecords, func() error {
		c.decode(r)
		return nil
	})
	if err != nil {
		c.c.Fail(err)
	}

	c.n++
	return c.c.Err() == nil
}

// decode reads one record into r.
func (c *Cursor) decode(r *Record) {
	more := c.c.Array(codec.FieldsMax) - fields
	if more < 0 {
		c.c.Fail(codec.ErrCount)
	}

	r.Key = binOrNil(&c.c)
	r.Headers = r.Headers[:0]
	if !c.c.Nil() {
		c.headers(r)
	}

	r.Body = binOrNil(&c.c)
	r.TTL, r.EventTime = 0, time.Time{}
	if !c.c.Nil() {
		r.TTL = time.Duration(c.c.UintMax(ttlMsMax)) * time.Millisecond
	}
	if more > 0 && !c.c.Nil() {
		r.EventTime = EventTime(c.c.Int())
	}

	for ; more > 1; more-- { // fields of later versions
		c.c.Skip()
	}
}

// headers reads the list of headers into r.
func (c *Cursor) headers(r *Record) {
	n := beginHeaders(&c.c)
	for i := 0; i < n && c.c.Err() == nil; i++ {
		r.Headers = slices.Grow(r.Headers, 1)[:i+1]
		if name := &r.Headers[i].Name; c.names == nil {
			c.c.StrInto(name, math.MaxInt32)
		} else {
			c.names.Set(name, c.c.Str(math.MaxInt32))
		}
		r.Headers[i].Value = binOrNil(&c.c)
	}
}

// beginRecord reads the head of a record and reports whether the record has an event time.
func beginRecord(c *codec.Cursor) (timed bool) {
	n := c.Array(timedFields)
	if n < fields {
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
func (c *Cursor) Rest() []byte { return c.c.Rest() }

// Err is the error that ended the iteration, or nil.
func (c *Cursor) Err() error {
	if err := c.c.Err(); err != nil {
		return &FormatError{fmt.Sprintf("record %d", c.n-1), err}
	}
	return nil
}
