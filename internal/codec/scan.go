package codec

import (
	"bytes"
	"fmt"
	"unicode/utf8"
)

// Limits of a scan.
const (
	DepthMax    = 8  // arrays and maps inside each other, on the wire
	mapPairsMax = 64 // pairs of one map; the search for duplicate keys is quadratic
)

// Scan checks that b is exactly one value of the subset (see the package comment), nested at most depthMax deep. It is
// iterative and allocates nothing for ordinary messages. Call it before another decoder gets bytes from outside.
func Scan(b []byte, depthMax int) error {
	next, err := ScanPrefix(b, depthMax)
	if err == nil && next != len(b) {
		err = ErrTrailing
	}
	if err != nil {
		return fmt.Errorf("scan: byte %d of %d: %w", next, len(b), err)
	}
	return nil
}

// openContainer is an array or map that is not scanned to its end yet.
type openContainer struct {
	left    uint64 // values still to come, including the keys of a map
	isMap   bool
	keysAt  int  // index in keys of this map's first key
	isValue bool // the map's next element is a value, not a key
}

// span is the position of a key in the input.
type span struct{ from, to int }

// ScanPrefix is Scan for the first value of b. It returns where that value ends, or the position of the error.
func ScanPrefix(b []byte, depthMax int) (next int, err error) {
	// These arrays stay on the goroutine's stack, so an ordinary message needs no allocation.
	var (
		stackRoom [DepthMax]openContainer
		keyRoom   [64]span
	)

	stack := stackRoom[:0] // the containers around the current value, the innermost last
	keys := keyRoom[:0]    // the keys so far of all open maps, for finding duplicates
	for off := 0; ; {
		h, err := readHeader(b, off)
		if err != nil {
			return off, err
		}

		if top := len(stack) - 1; top >= 0 {
			if keys, err = stack[top].enter(b, off, h, keys); err != nil {
				return off, err
			}
		}

		if off, err = scanBody(b, h); err != nil {
			return off, err
		}

		if h.class == classArray || h.class == classMap {
			if len(stack) >= depthMax {
				return off, ErrDepth
			}
			stack = append(stack, opened(h, len(keys)))
		}

		// Close every container that this value has completed, and forget the keys of the maps among them.
		for len(stack) > 0 && stack[len(stack)-1].left == 0 {
			if top := stack[len(stack)-1]; top.isMap {
				keys = keys[:top.keysAt]
			}
			stack = stack[:len(stack)-1]
		}

		if len(stack) == 0 {
			return off, nil
		}
	}
}

// opened starts counting the values of an array or map.
func opened(h header, keysAt int) openContainer {
	if h.class == classMap {
		return openContainer{left: 2 * h.arg, isMap: true, keysAt: keysAt}
	}
	return openContainer{left: h.arg}
}

// enter counts one element of the container. If the element is a map's key, it must be a str that the map does not have
// yet, and enter appends it to keys.
func (o *openContainer) enter(b []byte, off int, h header, keys []span) ([]span, error) {
	o.left--
	if !o.isMap {
		return keys, nil
	}

	o.isValue = !o.isValue
	if !o.isValue { // a key comes next, so this element is a value
		return keys, nil
	}
	if h.class != classStr {
		return keys, ErrType
	}
	if uint64(len(b)-h.next) < h.arg {
		return keys, ErrShort
	}

	// A key has only one encoding, so comparing the encoded bytes is enough.
	key := span{off, h.next + int(h.arg)}
	for _, k := range keys[o.keysAt:] {
		if bytes.Equal(b[k.from:k.to], b[key.from:key.to]) {
			return keys, ErrDuplicate
		}
	}
	return append(keys, key), nil
}

// scanBody checks the contents of a str or a bin, and returns where they end. For an array or a map it only checks that
// the count is possible, at one byte or more for each element. The caller scans the elements.
func scanBody(b []byte, h header) (int, error) {
	left := uint64(len(b) - h.next)
	switch h.class {
	case classStr:
		if h.arg > left {
			return h.next, ErrShort
		}
		end := h.next + int(h.arg)
		if !utf8.Valid(b[h.next:end]) {
			return h.next, ErrUTF8
		}
		return end, nil
	case classBin:
		if h.arg > left {
			return h.next, ErrShort
		}
		return h.next + int(h.arg), nil
	case classArray:
		if h.arg > left {
			return h.next, ErrCount
		}
	case classMap:
		if h.arg > mapPairsMax || 2*h.arg > left {
			return h.next, ErrCount
		}
	}

	return h.next, nil
}
