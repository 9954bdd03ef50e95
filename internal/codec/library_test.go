package codec

import (
	"bytes"
	"math"

	"github.com/vmihailenco/msgpack/v5"
)

// Decoder reads values with the msgpack library. Tests compare Cursor with it. Its error is sticky.
type Decoder struct {
	in  *bytes.Reader
	lib *msgpack.Decoder
	err error
}

// NewDecoder starts at the first byte of b, which passed Scan.
func NewDecoder(b []byte) *Decoder {
	in := bytes.NewReader(b)
	return &Decoder{in: in, lib: msgpack.NewDecoder(in)}
}

// Err is the first error.
func (d *Decoder) Err() error { return d.err }

// Fail makes err the decoder's error, unless it has one.
func (d *Decoder) Fail(err error) {
	if d.err == nil {
		d.err = err
	}
}

// is reports whether the next value has the class; otherwise the decoder fails.
func (d *Decoder) is(want class) bool {
	if d.err != nil {
		return false
	}

	c, err := d.lib.PeekCode()
	if err != nil {
		d.Fail(ErrShort)
		return false
	}
	if classOf(c) != want {
		d.Fail(ErrType)
		return false
	}
	return true
}

// classOf tells the class from a first byte.
func classOf(c byte) class {
	switch {
	case c < fixMap || c >= fixNeg:
		return classInt
	case c < fixArray:
		return classMap
	case c < fixStr:
		return classArray
	case c < tagNil:
		return classStr
	}
	return tags[c-tagNil].class
}

// Array reads the head of an array of at most limit values.
func (d *Decoder) Array(limit int) int {
	if !d.is(classArray) {
		return 0
	}

	n, err := d.lib.DecodeArrayLen()
	switch {
	case err != nil:
		d.Fail(err)
		return 0
	case n > limit:
		d.Fail(ErrCount)
		return 0
	}

	return n
}

// Uint reads an integer from 0 to limit.
func (d *Decoder) Uint(limit uint64) uint64 {
	if !d.is(classInt) {
		return 0
	}
	if c, _ := d.lib.PeekCode(); c >= fixNeg || c >= tagI8 && c <= tagI64 {
		d.Fail(ErrRange)
		return 0
	}

	v, err := d.lib.DecodeUint64()
	if err != nil {
		d.Fail(err)
	} else if v > limit {
		d.Fail(ErrRange)
	}

	if d.err != nil {
		return 0
	}
	return v
}

// Int reads an integer that fits int64.
func (d *Decoder) Int() int64 {
	if !d.is(classInt) {
		return 0
	}
	if c, _ := d.lib.PeekCode(); c == tagU64 {
		return int64(d.Uint(math.MaxInt64))
	}

	v, err := d.lib.DecodeInt64()
	if err != nil {
		d.Fail(err)
		return 0
	}
	return v
}

// Str reads a str of at most limit bytes.
func (d *Decoder) Str(limit int) string { return string(d.bytes(classStr, limit)) }

// Bin reads a bin of at most limit bytes into memory of its own.
func (d *Decoder) Bin(limit int) []byte { return d.bytes(classBin, limit) }

func (d *Decoder) bytes(want class, limit int) []byte {
	if !d.is(want) {
		return nil
	}

	n, err := d.lib.DecodeBytesLen()
	switch {
	case err != nil:
		d.Fail(err)
		return nil
	case n > limit:
		d.Fail(ErrCount)
		return nil
	case n > d.in.Len():
		d.Fail(ErrShort)
		return nil
	}

	b := make([]byte, n)
	if err := d.lib.ReadFull(b); err != nil {
		d.Fail(ErrShort)
		return nil
	}
	return b
}

// Bool reads a bool.
func (d *Decoder) Bool() bool {
	if !d.is(classBool) {
		return false
	}
	v, err := d.lib.DecodeBool()
	if err != nil {
		d.Fail(err)
	}
	return v
}

// Skip reads n values of any shape.
func (d *Decoder) Skip(n int) {
	for range n {
		if d.err != nil {
			return
		}
		if err := d.lib.Skip(); err != nil {
			d.Fail(err)
		}
	}
}
