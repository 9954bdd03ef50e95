package codec

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// FieldsMax is the most fields that a message may have, including those that later versions add.
const FieldsMax = 64

// Fields visits the fields of a message, in the order of the encoding, to write or to read them. A message lists its
// fields in one method that takes a *Fields, and that list serves both directions.
type Fields struct {
	reading   bool
	out       []byte // the output, when writing
	in        Cursor // the input, when reading
	visited   int    // fields visited in the current array
	available int    // fields that the current array has, when reading; math.MaxInt in a list or outside any array

	// path is nil except under ReadLenient. It holds the index of the current field in each open struct. It stops changing
	// at the first error, and so locates the wrong field.
	path []int

	checking bool  // AppendChecked is writing
	exceeded error // the first limit of the reader that a written field exceeds
}

// visitors is a pool of Fields. A *Fields is passed to function values and so escapes to the heap. Without the pool,
// each message would allocate one.
var visitors = sync.Pool{New: func() any { return new(Fields) }}

// AppendFields appends the fields that visit lists.
func AppendFields(dst []byte, visit func(*Fields)) []byte {
	f := visitors.Get().(*Fields)
	*f = Fields{out: dst}
	visit(f)
	dst = f.out
	*f = Fields{}
	visitors.Put(f)
	return dst
}

// AppendChecked is AppendFields for a writer that must keep the limits of its reader. If a field exceeds its limit, it
// appends nothing and returns an error.
func AppendChecked(dst []byte, visit func(*Fields)) ([]byte, error) {
	var exceeded error
	out := AppendFields(dst, func(f *Fields) {
		f.checking = true
		visit(f)
		exceeded = f.exceeded
	})
	if exceeded != nil {
		return dst, exceeded
	}
	return out, nil
}

// checkLimit records an error for AppendChecked if the field that is being written is larger than the reader allows.
func (f *Fields) checkLimit(what string, size, limit uint64) {
	if size > limit && f.checking && f.exceeded == nil {
		f.exceeded = fmt.Errorf("%s is %d, and the limit is %d", what, size, limit)
	}
}

// ReadFields reads the fields that visit lists.
func ReadFields(c *Cursor, visit func(*Fields)) {
	f := visitors.Get().(*Fields)
	*f = Fields{reading: true, in: *c, available: math.MaxInt}
	visit(f)
	*c = f.in
	*f = Fields{}
	visitors.Put(f)
}

// AppendStruct appends an array of the fields that visit lists.
func AppendStruct(dst []byte, visit func(*Fields)) []byte {
	return AppendFields(dst, func(f *Fields) { f.Struct(visit) })
}

// ReadAll reads the fields that visit lists, which must be all of b.
func ReadAll(b []byte, visit func(*Fields)) error {
	c := NewCursor(b)
	ReadFields(&c, visit)
	if c.More() {
		c.Fail(ErrTrailing)
	}
	return c.Err()
}

// ReadLenient is ReadAll for a client's bytes. It shortens and repairs the fields that Text visits, instead of refusing
// them. After an error, path has the index of the wrong field in each struct around it, the outermost first.
func ReadLenient(b []byte, visit func(*Fields)) (path []int, err error) {
	err = ReadAll(b, func(f *Fields) {
		f.path = []int{}
		visit(f)
		path = f.path
	})
	return path, err
}

// tracing reports whether f.path must be kept up to date.
func (f *Fields) tracing() bool { return f.path != nil && f.in.err == nil }

// ReadStruct reads what AppendStruct wrote. Additional fields or bytes are an error.
func ReadStruct(b []byte, visit func(*Fields)) error {
	return ReadAll(b, func(f *Fields) { f.Exact(visit) })
}

// Exact is Struct for formats that never get additional fields.
func (f *Fields) Exact(visit func(*Fields)) { f.Require(f.Struct(visit) == 0, ErrCount) }

// Uints visits several unsigned integers.
func (f *Fields) Uints(list ...*uint64) {
	for _, v := range list {
		Uint(f, v)
	}
}

// Struct visits an array of the fields that visit lists. When reading, it skips additional fields of later versions and
// returns their number.
func (f *Fields) Struct(visit func(*Fields)) (skipped int) {
	f.next()

	// Structs nest, so save the counters of the enclosing array, and restore them at the end.
	outerVisited, outerAvailable := f.visited, f.available
	f.visited = 0

	if f.reading {
		f.available = f.in.Array(FieldsMax)
		if f.tracing() {
			f.path = append(f.path, 0)
		}

		visit(f)
		if f.tracing() {
			f.path = f.path[:len(f.path)-1]
		}

		skipped = max(f.available-f.visited, 0)
		if f.in.Err() == nil {
			for range skipped {
				f.in.Skip()
			}
		}
	} else {
		// The number of fields is known only after the visit, so reserve a byte for the header and fill it in then.
		at := len(f.out)
		f.out = append(f.out, 0)
		visit(f)
		f.out = setCount(f.out, at, f.visited)
	}

	f.visited, f.available = outerVisited, outerAvailable
	return skipped
}

// setCount writes the header of an array of n values at b[at], where one byte was left free for it.
func setCount(b []byte, at, n int) []byte {
	if n < 1<<4 {
		b[at] = fixArray | byte(n)
		return b
	}

	// From 16 values on, the header takes three bytes, so move the values by two.
	b = append(b, 0, 0)
	copy(b[at+3:], b[at+1:])
	b[at] = tagArr16
	b[at+1] = byte(n >> 8)
	b[at+2] = byte(n)
	return b
}

// next counts a field. Reading fails if the array has no more.
func (f *Fields) next() {
	if f.tracing() && f.available != math.MaxInt { // the path counts the fields of structs, not the values of lists
		f.path[len(f.path)-1] = f.visited
	}
	f.visited++
	if f.reading && f.visited > f.available {
		f.in.Fail(limitError("it is missing"))
	}
}

// Reading reports whether fields are read, not written.
func (f *Fields) Reading() bool { return f.reading }

// Missing reports whether the array that is read has no more fields, because an older version sent it.
func (f *Fields) Missing() bool { return f.reading && f.visited == f.available }

// Require makes reading fail with err unless ok.
func (f *Fields) Require(ok bool, err error) {
	if !ok && f.reading {
		f.in.Fail(err)
	}
}

// Uint visits an unsigned integer of any width.
func Uint[T ~uint8 | ~uint16 | ~uint32 | ~uint64](f *Fields, v *T) { UintMax(f, v, uint64(^T(0))) }

// UintMax visits an integer from 0 to limit. The reader and AppendChecked check the limit.
func UintMax[T ~uint8 | ~uint16 | ~uint32 | ~uint64 | ~int | ~int64](f *Fields, v *T, limit uint64) {
	f.next()
	if !f.reading {
		f.checkLimit("a number", uint64(*v), limit)
		f.out = AppendUint(f.out, uint64(*v))
		return
	}
	*v = T(f.in.UintMax(limit))
}

// Int visits a signed integer.
func (f *Fields) Int(v *int64) {
	f.next()
	if !f.reading {
		f.out = AppendInt(f.out, *v)
		return
	}
	*v = f.in.Int()
}

// Bool visits a bool.
func (f *Fields) Bool(v *bool) {
	f.next()
	if !f.reading {
		f.out = AppendBool(f.out, *v)
		return
	}
	*v = f.in.Bool()
}

// Str visits a name or an identifier. The writer never shortens it, because a part of a name is another name. The
// reader refuses more than limit bytes.
func Str[T ~string](f *Fields, v *T, limit int) {
	f.next()
	if !f.reading {
		text := validText(string(*v))
		f.checkLimit("the length of a name", uint64(len(text)), uint64(limit))
		f.out = AppendStr(f.out, text)
		return
	}
	if b := f.in.Str(limit); string(*v) != string(b) { // a reused struct with the same value needs no allocation
		*v = T(b)
	}
}

// Text visits a text for people, such as a reason. The writer and ReadLenient shorten it to limit bytes.
func (f *Fields) Text(v *string, limit int) {
	switch {
	case !f.reading:
		f.next()
		f.out = AppendStr(f.out, CutText(*v, limit))
	case f.path == nil:
		Str(f, v, limit)
	default:
		f.next()
		text := f.in.bytes(classStr, math.MaxInt32)
		*v = CutText(string(text[:min(len(text), limit+utf8.UTFMax)]), limit)
	}
}

// validText replaces bytes that are not valid UTF-8, which a reader would refuse.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

// CutText keeps as many whole characters of s as fit into limit bytes.
func CutText(s string, limit int) string {
	s = validText(s)
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}

// Bin visits bytes. The reader copies them.
func (f *Fields) Bin(v *[]byte, limit int) {
	f.BinInPlace(v, limit)
	if f.reading {
		*v = append([]byte{}, *v...)
	}
}

// BinInPlace visits bytes. The reader gets a slice of its input.
func (f *Fields) BinInPlace(v *[]byte, limit int) {
	f.next()
	if !f.reading {
		f.checkLimit("the size of a binary field", uint64(len(*v)), uint64(limit))
		f.out = AppendBin(f.out, *v)
		return
	}
	*v = f.in.Bin(limit)
}

// Fixed visits exactly len(v) bytes.
func (f *Fields) Fixed(v []byte) {
	f.next()
	if !f.reading {
		f.out = AppendBin(f.out, v)
		return
	}
	f.in.Fixed(v)
}

// Structs visits an array of at most limit structs.
func Structs[T any](f *Fields, vs *[]T, limit int, visit func(*T, *Fields)) {
	List(f, vs, limit, func(f *Fields, v *T) { f.Struct(func(f *Fields) { visit(v, f) }) })
}

// ReusedStructs is Structs for frequent messages. The reader overwrites the structs that *vs has room for, so visit
// must set every field.
func ReusedStructs[T any](f *Fields, vs *[]T, limit int, visit func(*T, *Fields)) {
	if !f.reading {
		Structs(f, vs, limit, visit)
		return
	}

	f.next()
	outerVisited, outerAvailable := f.visited, f.available
	f.available = math.MaxInt
	*vs = (*vs)[:0]
	for i, count := 0, f.in.Array(limit); i < count && f.in.Err() == nil; i++ {
		*vs = slices.Grow(*vs, 1)[:i+1]
		f.Struct(func(f *Fields) { visit(&(*vs)[i], f) })
	}
	f.visited, f.available = outerVisited, outerAvailable
}

// List visits an array of at most limit values. The reader allocates as values arrive, so a false count costs no
// memory.
func List[T any](f *Fields, vs *[]T, limit int, visit func(*Fields, *T)) {
	f.next()
	outerVisited, outerAvailable := f.visited, f.available // the whole list counts as one field of the enclosing struct
	if !f.reading {
		f.checkLimit("the length of a list", uint64(len(*vs)), uint64(limit))
		f.out = AppendArray(f.out, len(*vs))
		for i := range *vs {
			visit(f, &(*vs)[i])
		}
	} else {
		count := f.in.Array(limit)
		f.available = math.MaxInt
		*vs = nil
		for range count {
			if f.in.Err() != nil {
				break
			}
			*vs = append(*vs, *new(T))
			visit(f, &(*vs)[len(*vs)-1])
		}
	}

	f.visited, f.available = outerVisited, outerAvailable
}

// Packed visits a list of at most limit items that is stored as one bin. The bin holds the fields of all items in a
// row, without a count or a header for each item, so the reader takes items until the bin ends.
func Packed[T any](f *Fields, vs *[]T, limit int, visit func(*T, *Fields)) {
	if !f.reading {
		packed := AppendFields(nil, func(f *Fields) {
			for i := range *vs {
				visit(&(*vs)[i], f)
			}
		})
		f.checkLimit("the length of a list", uint64(len(*vs)), uint64(limit))
		f.BinInPlace(&packed, math.MaxInt32)
		return
	}

	var packed []byte
	f.BinInPlace(&packed, math.MaxInt32)
	*vs = nil
	items := NewCursor(packed)
	ReadFields(&items, func(f *Fields) {
		for f.in.More() {
			if len(*vs) == limit {
				f.in.Fail(ErrCount)
				return
			}
			*vs = append(*vs, *new(T))
			visit(&(*vs)[len(*vs)-1], f)
		}
	})

	// The items have a cursor of their own, so pass its error on to the message's cursor.
	if err := items.Err(); err != nil {
		f.in.Fail(err)
	}
}
