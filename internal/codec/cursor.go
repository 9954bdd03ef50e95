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

// peekHeader decodes the next header, which must be of the wanted class. It does not advance the cursor.
func (c *Cursor) peekHeader(want class) (header, bool) {
	if c.err != nil {
		return header{}, false
	}

	h, err := readHeader(c.b, c.off)
	if err == nil && h.class != want {
		err = ErrType
	}
	if err != nil {
		c.Fail(err)
		return header{}, false
	}
	return h, true
}

// length returns the length of the next str, bin, array or map, and the offset after its header. It does not advance
// the cursor.
func (c *Cursor) length(want class) (n uint64, next int, ok bool) {
	// The fast path loads four bytes and shifts out those that are not part of the length. Invalid headers, and those near
	// the end of the input, take the general path below.
	if c.err == nil && len(c.b)-c.off > 4 {
		f := &lengthForms[c.b[c.off]]
		n = uint64(binary.BigEndian.Uint32(c.b[c.off+1:]))>>(32-8*f.size) | uint64(f.fixed)
		if f.class == want && n >= uint64(f.least) {
			return n, c.off + 1 + int(f.size), true
		}
	}
	h, ok := c.peekHeader(want)
	return h.arg, h.next, ok
}

// Array reads the header of an array of at most limit values, and returns their number.
func (c *Cursor) Array(limit int) int { return c.count(classArray, limit, 1) }

// Map reads the header of a map of at most limit pairs, and returns their number.
func (c *Cursor) Map(limit int) int { return c.count(classMap, limit, 2) }

func (c *Cursor) count(want class, limit, valuesEach int) int {
	n, next, ok := c.length(want)
	if !ok {
		return 0
	}

	switch {
	case n > uint64(limit):
		c.Fail(tooMany(n, limit, "values"))
		return 0
	case n*uint64(valuesEach) > uint64(len(c.b)-next): // every value takes at least one byte
		c.Fail(ErrCount)
		return 0
	}

	c.off = next
	return int(n)
}

// Uint reads an integer that is not negative.
func (c *Cursor) Uint() uint64 {
	// The fast path loads eight bytes and shifts out those that are not part of the integer. Invalid integers, and those
	// near the end of the input, take the general path below, which reports the errors.
	if c.err == nil && len(c.b)-c.off > 8 {
		first := c.b[c.off]
		if first < fixMap { // values below 128 are their own first byte
			c.off++
			return uint64(first)
		}

		if first >= tagU8 && first <= tagU64 {
			t := &tags[first-tagNil]
			if v := binary.BigEndian.Uint64(c.b[c.off+1:]) >> (64 - 8*t.size); v >= t.least { // the form is the shortest
				c.off += 1 + int(t.size)
				return v
			}
		}
	}

	h, ok := c.peekHeader(classInt)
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

// UintMax reads an integer from 0 to limit.
func (c *Cursor) UintMax(limit uint64) uint64 {
	at := c.off
	v := c.Uint()
	if v > limit {
		c.off = at // so that the error names the start of the value
		c.Fail(ErrRange)
		return 0
	}
	return v
}

// Int reads an integer that fits int64.
func (c *Cursor) Int() int64 {
	// Times have the longest form, and every record of a Kafka producer has one. A value that is too large, or that
	// has a shorter form, takes the general path, which reports the error.
	if rest := c.Rest(); c.err == nil && len(rest) > 8 && rest[0] == tagU64 {
		if v := int64(binary.BigEndian.Uint64(rest[1:])); v > math.MaxUint32 {
			c.off += 9
			return v
		}
	}

	if c.off < len(c.b) && c.b[c.off] <= tagU64 { // negative integers have higher first bytes
		return int64(c.UintMax(math.MaxInt64))
	}
	h, ok := c.peekHeader(classInt)
	if !ok {
		return 0
	}
	c.off = h.next
	return int64(h.arg)
}

// SkipInts skips n integers. Its fast path does not check that they have the shortest form.
func (c *Cursor) SkipInts(n int) {
	off := c.off
	for ; n > 0 && c.err == nil && len(c.b)-off > 8; n-- {
		if first := c.b[off]; first < fixMap {
			off++
		} else if first >= tagU8 && first <= tagU64 {
			off += 1 + 1<<(first-tagU8) // the tag, and 1, 2, 4 or 8 bytes
		} else {
			break
		}
	}

	c.off = off
	for ; n > 0; n-- {
		c.Int()
	}
}

// Bool reads a bool.
func (c *Cursor) Bool() bool {
	h, ok := c.peekHeader(classBool)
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

// Str reads a str of at most limit bytes.
func (c *Cursor) Str(limit int) []byte {
	at := c.off
	s := c.bytes(classStr, limit)
	if !utf8.Valid(s) {
		c.off = at
		c.Fail(ErrUTF8)
		return nil
	}
	return s
}

// Bin reads a bin of at most limit bytes.
func (c *Cursor) Bin(limit int) []byte { return c.bytes(classBin, limit) }

// StrInto reads a str of at most limit bytes into *s. It allocates only if the string changes.
func (c *Cursor) StrInto(s *string, limit int) {
	if b := c.Str(limit); *s != string(b) {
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

func (c *Cursor) bytes(want class, limit int) []byte {
	n, next, ok := c.length(want)
	switch {
	case !ok:
		return nil
	case n > uint64(limit):
		c.Fail(tooMany(n, limit, "bytes"))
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
