package codec

import (
	"errors"
	"math"
	"slices"
)

// SafeIntMax is the largest integer that a 64-bit float, and so JavaScript, can tell from its neighbours.
const SafeIntMax = 1<<53 - 1

// undefined is how msgpackr writes JavaScript's undefined.
const undefined = "\xd4\x00\x00"

// AppendCanonical appends the first value of b in its canonical encoding (see the package comment), and returns the
// rest of b. It accepts the forms that common msgpack libraries write: integers and lengths of any width and sign,
// whole floats up to SafeIntMax, and JavaScript's undefined, which removes its pair from a map and is nil elsewhere.
//
// It changes only the encoding of values. Other floats, repeated keys and text that is not UTF-8 are copied, and the
// reader refuses them later. The result is less than twice as long as the input value.
func AppendCanonical(dst, b []byte) (out, rest []byte, err error) {
	r := rewriter{Cursor: NewCursor(b), out: dst}
	r.value(DepthMax)
	return r.out, r.Rest(), r.Err()
}

type rewriter struct {
	Cursor
	out []byte
}

func (r *rewriter) skipUndefined() bool {
	rest := r.Rest()
	found := len(rest) >= len(undefined) && string(rest[:len(undefined)]) == undefined
	if found {
		r.off += len(undefined)
	}
	return found
}

// value rewrites the next value. levels is how deep arrays and maps may still be nested.
func (r *rewriter) value(levels int) {
	if r.skipUndefined() {
		r.out = AppendNil(r.out)
		return
	}

	h, err := readHeader(r.b, r.off)
	switch nested := h.class == classArray || h.class == classMap; {
	case err != nil && !errors.Is(err, ErrMinimal): // a form that is too long is what the rewriter repairs
		r.Fail(err)
	case h.class >= classStr && h.arg > uint64(len(r.b)-h.next): // every element takes at least one byte
		r.Fail(ErrShort)
	case nested && levels == 0:
		r.Fail(ErrDepth)
	case nested:
		r.off = h.next
		r.container(h, levels-1)
	default:
		r.scalar(h)
	}
}

func (r *rewriter) scalar(h header) {
	encoded := r.b[r.off:h.next]
	r.off = h.next
	switch n, whole := wholeFloat(h, encoded); {
	case whole:
		r.out = AppendInt(r.out, n)
	case h.class == classInt && h.neg:
		r.out = AppendInt(r.out, int64(h.arg))
	case h.class == classInt:
		r.out = AppendUint(r.out, h.arg)
	case h.class == classStr:
		r.off += int(h.arg)
		r.out = AppendStr(r.out, string(r.b[h.next:r.off]))
	case h.class == classBin:
		r.off += int(h.arg)
		r.out = AppendBin(r.out, r.b[h.next:r.off])
	default:
		r.out = append(r.out, encoded...)
	}
}

func wholeFloat(h header, encoded []byte) (_ int64, whole bool) {
	if h.class != classFloat {
		return 0, false
	}
	bits := bigEndian(encoded[1:])
	x := math.Float64frombits(bits)
	if encoded[0] == tagF32 {
		x = float64(math.Float32frombits(uint32(bits)))
	}
	return int64(x), x == math.Trunc(x) && math.Abs(x) <= SafeIntMax
}

// container rewrites the contents of an array or a map whose header has been read.
func (r *rewriter) container(h header, levels int) {
	if h.class == classArray {
		r.out = AppendArray(r.out, int(h.arg))
		for n := h.arg; n > 0 && r.err == nil; n-- {
			r.value(levels)
		}
		return
	}

	// Pairs with an undefined value are dropped, so the count is known, and the header inserted, only at the end.
	start, pairs := len(r.out), 0
	for n := h.arg; n > 0 && r.err == nil; n-- {
		key := len(r.out)
		r.value(levels)
		if r.skipUndefined() {
			r.out = r.out[:key]
		} else {
			r.value(levels)
			pairs++
		}
	}

	r.out = slices.Insert(r.out, start, AppendMap(nil, pairs)...)
}
