package codec

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
)

// The decoded lists of a tagged message may take budgetBytes of memory, plus budgetPerByte for each byte of the
// message. They need a limit because one byte, an empty map, can decode to a struct of hundreds of bytes.
const (
	budgetBytes   = 256 << 10
	budgetPerByte = 16
)

// ErrUnknownField says that a map has a key that its struct lacks.
var ErrUnknownField = errors.New("this version has no such field")

// FieldError says which field of a tagged message is wrong.
type FieldError struct {
	Field string // the innermost key; empty if the message as a whole is wrong
	Err   error
}

func (e *FieldError) Error() string {
	if e.Field == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("field %.64q: %v", e.Field, e.Err)
}

func (e *FieldError) Unwrap() error { return e.Err }

// shape describes the encodings that a field accepts. Messages are checked against it because the msgpack library is
// too lenient: it truncates integers to fit their field, reads a bin as a str and an array as a struct, and allocates a
// list before it has seen a value.
type shape struct {
	typ    reflect.Type
	limit  int               // the most bytes of a string, or values of a list
	elem   *shape            // for a list, the shape of its values
	fields map[string]*shape // for a struct, its fields by key; a nil shape forbids the key

	durations bool // the type is or contains a time.Duration
}

var shapes sync.Map // by reflect.Type

func shapeOf(t reflect.Type) *shape {
	s, ok := shapes.Load(t)
	if !ok {
		s, _ = shapes.LoadOrStore(t, newShape(t, ""))
	}
	return s.(*shape)
}

// newShape builds the shape of a type. limits is the field's tag max: the first number limits the field itself, and the
// rest applies to the values of a list. Byte slices and times count as single values.
func newShape(t reflect.Type, limits string) *shape {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	s := &shape{typ: t, limit: math.MaxInt32, durations: t == durationType}
	limit, inner, _ := strings.Cut(limits, ",")
	if n, err := strconv.Atoi(limit); err == nil {
		s.limit = n
	}

	switch {
	case t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8:
		s.elem = newShape(t.Elem(), inner)
		s.durations = s.elem.durations
	case t.Kind() == reflect.Struct && t != timeType:
		s.fields = map[string]*shape{}
		for _, f := range reflect.VisibleFields(t) {
			if f.Anonymous {
				s.fields[f.Name] = nil // the library would decode the embedded struct from it, unchecked
			} else {
				field := newShape(f.Type, f.Tag.Get("max"))
				s.fields[TagName(f)] = field
				s.durations = s.durations || field.durations
			}
		}
	}

	return s
}

// TagName returns the key of a field in a tagged message.
func TagName(f reflect.StructField) string {
	name, _, _ := strings.Cut(cmp.Or(f.Tag.Get("msgpack"), f.Tag.Get("json")), ",")
	return cmp.Or(name, f.Name)
}

// checker compares an encoding with a shape.
type checker struct {
	Cursor
	strict bool // unknown keys are errors
	budget int  // bytes of memory that are left for decoded lists
}

// check reads the next value, and checks that it fits the type and the limit of s. The reads of the cursor do the
// checking, so most of their results are dropped.
func (c *checker) check(s *shape) *FieldError {
	switch t, zero := s.typ, reflect.Zero(s.typ); {
	case s.fields != nil:
		return c.checkStruct(s)
	case s.elem != nil:
		return c.checkList(s)
	case t.Kind() == reflect.String:
		c.limit(len(c.Str(math.MaxInt32)), s.limit, "bytes")
	case t.Kind() == reflect.Slice: // a byte slice; other slices have s.elem
		c.limit(len(c.Bin(math.MaxInt32)), s.limit, "bytes")
	case t.Kind() == reflect.Array: // a byte array, such as a hash
		if len(c.Bin(t.Len())) != t.Len() {
			c.Fail(ErrCount)
		}
	case t.Kind() == reflect.Bool:
		c.Bool()
	case zero.CanUint():
		c.UintMax(math.MaxUint64 >> (64 - t.Bits())) // the largest value of the type
	case t == durationType:
		c.Int()
		if c.err != nil {
			c.err = fmt.Errorf("%w; give whole milliseconds: 0, or at least 1ms", c.err)
		}
	case zero.CanInt():
		if zero.OverflowInt(c.Int()) {
			c.Fail(ErrRange)
		}
	case zero.CanFloat():
		c.checkFloat()
	default: // only time.Time is left
		c.checkTime()
	}
	return c.result()
}

func (c *checker) checkStruct(s *shape) *FieldError {
	for range c.Map(mapPairsMax) {
		key := c.Str(math.MaxInt32)
		field, known := s.fields[string(key)]
		switch {
		case field != nil:
			if err := c.check(field); err != nil {
				err.Field = cmp.Or(err.Field, string(key))
				return err
			}
		case known || c.strict:
			return &FieldError{string(key), ErrUnknownField}
		default:
			c.Skip()
		}
	}
	return c.result()
}

func (c *checker) checkList(s *shape) *FieldError {
	n := c.Array(math.MaxInt32)
	c.limit(n, s.limit, "values")
	c.budget -= n * int(s.typ.Elem().Size())
	if c.budget < 0 {
		c.Fail(ErrCount)
	}

	for ; n > 0 && c.err == nil; n-- {
		if err := c.check(s.elem); err != nil {
			return err
		}
	}
	return c.result()
}

// checkFloat accepts a finite float of 64 bits.
func (c *checker) checkFloat() {
	const exponent = 0x7ff << 52 // all these bits are set in infinities and NaN
	if h, ok := c.peekHeader(classFloat); ok {
		if c.b[c.off] != tagF64 || bigEndian(c.b[c.off+1:h.next])&exponent == exponent {
			c.Fail(ErrRange)
		}
		c.off = h.next
	}
}

// The times that RFC 3339, and so JSON, can express, in Unix seconds.
const (
	secondsMin = -62_135_596_800 // the year 1 begins
	secondsMax = 253_402_300_799 // the year 9999 ends
)

// checkTime accepts a timestamp from secondsMin to secondsMax, with less than a second of nanoseconds.
func (c *checker) checkTime() {
	h, ok := c.peekHeader(classTime)
	if !ok {
		return
	}

	var seconds, nanoseconds int64 // the seconds of the two short forms are always in range
	switch b := c.b[c.off:h.next]; len(b) {
	case 2 + 8: // 30 bits of nanoseconds, then 34 bits of seconds
		nanoseconds = int64(bigEndian(b[2:]) >> 34)
	case 3 + 12: // 32 bits of nanoseconds, then 64 bits of seconds
		nanoseconds, seconds = int64(bigEndian(b[3:7])), int64(bigEndian(b[7:]))
	}

	if nanoseconds >= 1e9 || seconds < secondsMin || seconds > secondsMax {
		c.Fail(ErrRange)
	}
	c.off = h.next
}

// limitError reports a string or list that is longer than its field allows, or a missing field.
type limitError string

func (e limitError) Error() string { return string(e) }
func (limitError) Unwrap() error   { return ErrCount }

func tooMany(n uint64, limit int, unit string) error {
	return limitError(fmt.Sprintf("it has %d %s; give at most %d", n, unit, limit))
}

func (c *checker) limit(n, limit int, unit string) {
	if n > limit && c.err == nil {
		c.err = tooMany(uint64(n), limit, unit)
	}
}

func (c *checker) result() *FieldError {
	if c.err != nil {
		return &FieldError{Err: c.err}
	}
	return nil
}
