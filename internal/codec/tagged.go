package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// Tagged visits the struct that v points to as a map. The keys are the names in the tags `msgpack`, or else `json`.
//
// The writer leaves out fields with the zero value, and replaces bytes of strings that are not valid UTF-8.
// Durations are whole milliseconds.
//
// The reader needs a zero struct. The result shares no memory with the input. Its times are in UTC and whole
// milliseconds, and its lists are never nil. Before anything is allocated, each value must fit the type of its field
// and the tag `max`: the most bytes of a string or values of a list, and for a list of strings both, as in
// `max:"64,255"`. Keys that v lacks are skipped, unless strict is set. These errors are a *FieldError.
func (f *Fields) Tagged(v any, strict bool) {
	f.next()
	if !f.reading {
		start := len(f.out)
		f.out = appendTagged(f.out, v)
		if s := shapeOf(reflect.TypeOf(v).Elem()); s.durations {
			encoded := NewCursor(bytes.Clone(f.out[start:])) // a copy, because rescale overwrites these bytes
			f.out = rescale(f.out[:start], &encoded, s, appendMilliseconds)
		}
		if f.checking && f.exceeded == nil {
			f.exceeded = checkTagged(f.out[start:], shapeOf(reflect.TypeOf(v).Elem()), strict)
		}
		return
	}

	start := f.in.off
	f.in.Skip()
	if f.in.err == nil {
		f.in.err = checkAndDecode(f.in.b[start:f.in.off], v, strict)
	}
}

func appendTagged(dst []byte, v any) []byte {
	out := encodeTagged(dst, v)

	// Invalid UTF-8 is rare, so look for it in the output instead of searching v. Decoding repairs the strings in a copy,
	// which leaves v unchanged.
	if errors.Is(Scan(out[len(dst):], DepthMax), ErrUTF8) {
		repaired := reflect.New(reflect.TypeOf(v).Elem()).Interface()
		if decodeTagged(out[len(dst):], repaired) == nil {
			return encodeTagged(dst, repaired)
		}
	}
	return out
}

func encodeTagged(dst []byte, v any) []byte {
	out := bytes.NewBuffer(dst)
	e := msgpack.GetEncoder()
	defer msgpack.PutEncoder(e)
	e.Reset(out)
	e.SetCustomStructTag("json")
	e.SetOmitEmpty(true)
	e.UseCompactInts(true)
	if err := e.Encode(v); err != nil {
		panic(fmt.Sprintf("%T cannot be encoded: %v", v, err))
	}
	return out.Bytes()
}

// checkTagged checks the types and limits of an encoded struct, without decoding it.
func checkTagged(b []byte, s *shape, strict bool) error {
	c := checker{Cursor: NewCursor(b), strict: strict, budget: budgetBytes + budgetPerByte*len(b)}
	if err := c.check(s); err != nil {
		return err
	}
	return nil
}

func checkAndDecode(b []byte, v any, strict bool) error {
	s := shapeOf(reflect.TypeOf(v).Elem())
	if err := checkTagged(b, s, strict); err != nil {
		return err
	}
	if s.durations {
		b = rescale(nil, new(NewCursor(b)), s, appendNanoseconds)
	}
	if err := decodeTagged(b, v); err != nil {
		return &FieldError{Err: err}
	}
	return nil
}

func decodeTagged(b []byte, v any) error {
	d := msgpack.GetDecoder()
	defer msgpack.PutDecoder(d)
	d.Reset(bytes.NewReader(b))
	d.SetCustomStructTag("json")
	if err := d.Decode(v); err != nil {
		return err
	}
	normalize(reflect.ValueOf(v))
	return nil
}

// rescale copies a valid value and converts its durations between nanoseconds and milliseconds. The msgpack library
// treats a duration as an integer, and that could be changed only for the whole program.
func rescale(dst []byte, c *Cursor, s *shape, convert func([]byte, int64) []byte) []byte {
	switch start := c.off; {
	case s == nil || !s.durations:
		c.Skip()
		return append(dst, c.b[start:c.off]...)
	case s.elem != nil:
		n := c.Array(math.MaxInt32)
		dst = AppendArray(dst, n)
		for range n {
			dst = rescale(dst, c, s.elem, convert)
		}
	case s.fields != nil:
		n := c.Map(mapPairsMax)
		dst = AppendMap(dst, n)
		for range n {
			key := string(c.Str(math.MaxInt32))
			dst = rescale(AppendStr(dst, key), c, s.fields[key], convert)
		}
	default:
		return convert(dst, c.Int())
	}
	return dst
}

// appendMilliseconds appends a duration in whole milliseconds. Rounding a shorter duration to 0 would silently select a
// default, so it is written as a fraction, which the reader refuses.
func appendMilliseconds(dst []byte, nanoseconds int64) []byte {
	if ms := time.Duration(nanoseconds).Milliseconds(); ms != 0 || nanoseconds == 0 {
		return AppendInt(dst, ms)
	}
	return binary.BigEndian.AppendUint64(append(dst, tagF64), math.Float64bits(float64(nanoseconds)/1e6))
}

func appendNanoseconds(dst []byte, ms int64) []byte {
	if ms < 0 {
		return AppendInt(dst, max(ms, -durationMsMax)*int64(time.Millisecond))
	}
	return AppendInt(dst, int64(DurationOf(uint64(ms))))
}

var timeType, durationType = reflect.TypeFor[time.Time](), reflect.TypeFor[time.Duration]()

// normalize prepares a decoded value for JSON: strings become valid UTF-8, nil lists become empty, and times become
// whole milliseconds in UTC.
func normalize(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.String:
		v.SetString(validText(v.String()))
	case kind == reflect.Pointer && !v.IsNil():
		normalize(v.Elem())
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		if v.IsNil() {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		}
		for i := range v.Len() {
			normalize(v.Index(i))
		}
	case kind == reflect.Struct && v.Type() == timeType:
		t := v.Addr().Interface().(*time.Time)
		*t = time.UnixMilli(t.UnixMilli()).UTC()
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			normalize(field)
		}
	}
}
