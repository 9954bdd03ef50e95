package codec

import (
	"encoding/binary"
	"fmt"
	"math"
	"unicode/utf8"
)

// Cursor reads values one after another. It returns slices of its input and never copies. Its error is sticky: after an
// error every read returns a zero value, so check Err once at the end. It checks everything itself, so its input needs
// no scan.
type Cursor struct {
	b   []byte
	off int
	err error
}

// NewCursor starts at the first byte of b.
func NewCursor(b []byte) Cursor { return Cursor{b: b} }

// Err is the first error, with its position.
func (c *Cursor) Err() error { return c.err }

// Off is the offset of the next value.
func (c *Cursor) Off() int { return c.off }

// More reports whether there are more bytes and no error.
func (c *Cursor) More() bool { return c.err == nil && c.off < len(c.b) }

// Rest returns the bytes that were not read.
func (c *Cursor) Rest() []byte { return c.b[c.off:] }

// Fail sets the error, unless there is one already.
func (c *Cursor) Fail(err error) {
	if c.err == nil {
		c.err = fmt.Errorf("byte %d of %d: %w", c.off, len(c.b), err)
	}
}

// head reads a header of the wanted class.
func (c *Cursor) head(want class) (head, bool) {
	if c.err != nil {
		return head{}, false
	}

	h, err := readHead(c.b, c.off)
	if err == nil && h.class != want {
		err = ErrType
	}
	if err != nil {
		c.Fail(err)
		return head{}, false
	}
	return h, true
}

// length returns the length of the next str, bin, array or map, and the offset after its head. It does not move on.
func (c *Cursor) length(want class) (n uint64, next int, ok bool) {
	if c.err == nil && len(c.b)-c.off > 4 { // the fast path, for valid heads
		f := &lengthForms[c.b[c.off]]
		n = uint64(binary.BigEndian.Uint32(c.b[c.off+1:]))>>(32-8*f.size) | uint64(f.fixed)
		if f.class == want && n >= uint64(f.least) {
			return n, c.off + 1 + int(f.size), true
		}
	}
	h, ok := c.head(want)
	return h.arg, h.next, ok
}

// Array reads the head of an array of at most most values.
func (c *Cursor) Array(most int) int { return c.count(classArray, most, 1) }

// Map reads the head of a map of at most most pairs.
func (c *Cursor) Map(most int) int { return c.count(classMap, most, 2) }

func (c *Cursor) count(want class, most, valuesEach int) int {
	n, next, ok := c.length(want)
	if !ok {
		return 0
	}

	switch {
	case n > uint64(most):
		c.Fail(tooMany(n, most, "values"))
		return 0
	case n*uint64(valuesEach) > uint64(len(c.b)-next):
		c.Fail(ErrCount)
		return 0
	}

	c.off = next
	return int(n)
}

// Uint reads an integer that is not negative.
func (c *Cursor) Uint() uint64 {
	if c.err == nil && len(c.b)-c.off > 8 { // the fast path, for valid integers
		first := c.b[c.off]
		if first < fixMap {
			c.off++
			return uint64(first)
		}

		if first >= tagU8 && first <= tagU64 {
			t := &tags[first-tagNil]
			if v := binary.BigEndian.Uint64(c.b[c.off+1:]) >> (64 - 8*t.size); v >= t.least {
				c.off += 1 + int(t.size)
				return v
			}
		}
	}

	h, ok := c.head(classInt)
	if !ok {
		return 0
	}
	if h.neg {
		c.Fail(ErrRange)
		return 0
	}

	c.off = h.next
	return h.arg
}

// UintMax reads an integer from 0 to most.
func (c *Cursor) UintMax(most uint64) uint64 {
	at := c.off
	v := c.Uint()
	if v > most {
		c.off = at
		c.Fail(ErrRange)
		return 0
	}
	return v
}

// Int reads an integer that fits int64.
func (c *Cursor) Int() int64 {
	if c.off < len(c.b) && c.b[c.off] <= tagU64 { // negative integers have higher first bytes
		return int64(c.UintMax(math.MaxInt64))
	}
	h, ok := c.head(classInt)
	if !ok {
		return 0
	}
	c.off = h.next
	return int64(h.arg)
}

// SkipInts reads n integers without their values. It may not check that they have the shortest form.
func (c *Cursor) SkipInts(n int) {
	off := c.off
	for ; n > 0 && c.err == nil && len(c.b)-off > 8; n-- {
		if first := c.b[off]; first < fixMap {
			off++
		} else if first >= tagU8 && first <= tagU64 {
			off += 1 + 1<<(first-tagU8)
		} else {
			break
		}
	}

	for c.off = off; n > 0; n-- {
		c.Int()
	}
}

// Bool reads a bool.
func (c *Cursor) Bool() bool {
	h, ok := c.head(classBool)
	if !ok {
		return false
	}
	c.off = h.next
	return h.arg == 1
}

// Nil reads a nil if one comes next, and reports whether it did.
func (c *Cursor) Nil() bool {
	if c.err != nil || c.off >= len(c.b) || c.b[c.off] != tagNil {
		return false
	}
	c.off++
	return true
}

// Str reads a str of at most most bytes.
func (c *Cursor) Str(most int) []byte {
	at := c.off
	s := c.bytes(classStr, most)
	if !utf8.Valid(s) {
		c.off = at
		c.Fail(ErrUTF8)
		return nil
	}
	return s
}

// Bin reads a bin of at most most bytes.
func (c *Cursor) Bin(most int) []byte { return c.bytes(classBin, most) }

// StrInto reads a str of at most most bytes into *s. It allocates only if the string changes.
func (c *Cursor) StrInto(s *string, most int) {
	if b := c.Str(most); *s != string(b) {
		*s = string(b)
	}
}

// Fixed reads a bin of exactly len(dst) bytes into dst.
func (c *Cursor) Fixed(dst []byte) {
	b := c.Bin(len(dst))
	if len(b) != len(dst) {
		c.Fail(ErrRange)
		return
	}
	copy(dst, b)
}

func (c *Cursor) bytes(want class, most int) []byte {
	n, next, ok := c.length(want)
	switch {
	case !ok:
		return nil
	case n > uint64(most):
		c.Fail(tooMany(n, most, "bytes"))
		return nil
	case n > uint64(len(c.b)-next):
		c.Fail(ErrShort)
		return nil
	}

	end := next + int(n)
	c.off = end
	return c.b[next:end:end]
}

// Skip reads one value of any shape, nested at most DepthMax deep.
func (c *Cursor) Skip() {
	if c.err != nil {
		return
	}
	n, err := ScanPrefix(c.b[c.off:], DepthMax)
	if err != nil {
		c.Fail(err)
		return
	}
	c.off += n
}
