package codec

import (
	"bytes"
	"errors"
	"math"
	"testing"
)

// TestFastPaths compares Cursor's fast paths with readHeader: for every first byte, with arguments at the limits of
// each form.
func TestFastPaths(t *testing.T) {
	for first := range 256 {
		for zeros := range 8 {
			for _, digit := range []byte{0, 1, 15, 16, 31, 32, 127, 128, 255} {
				b := append([]byte{byte(first)}, make([]byte, zeros)...)
				compareFastPaths(t, append(b, bytes.Repeat([]byte{digit}, 9)...))
			}
		}
	}
}

func compareFastPaths(t *testing.T, b []byte) {
	h, err := readHeader(b, 0)
	for _, want := range []class{classStr, classBin, classArray, classMap} {
		c := NewCursor(b)
		n, next, ok := c.length(want)
		if ok != (err == nil && h.class == want) || ok && (n != h.arg || next != h.next) ||
			err != nil && !errors.Is(c.err, err) {
			t.Errorf("%x as class %d: length %d, next %d, %v; want %+v, %v", b, want, n, next, c.err, h, err)
		}
	}

	isInt := err == nil && h.class == classInt
	c := NewCursor(b)
	v := c.Uint()
	if ok := c.err == nil; ok != (isInt && !h.neg) || ok && (v != h.arg || c.off != h.next) {
		t.Errorf("%x as uint: %d, next %d, %v; want %+v, %v", b, v, c.off, c.err, h, err)
	}

	c = NewCursor(b)
	v = uint64(c.Int())
	if ok := c.err == nil; ok != (isInt && (h.neg || h.arg <= math.MaxInt64)) || ok && (v != h.arg || c.off != h.next) {
		t.Errorf("%x as int: %d, next %d, %v; want %+v, %v", b, int64(v), c.off, c.err, h, err)
	}
}
