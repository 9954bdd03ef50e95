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

// The lists of a tagged message may take this much memory. One byte can stand for an empty struct of hundreds.
const (
	budgetBytes   = 256 << 10
	budgetPerByte = 16
)

// ErrUnknownField says that a map has a key that its struct lacks.
var ErrUnknownField = errors.New("this version has no such field")

// FieldError says which field of a tagged message is wrong.
type FieldError struct {
	Field string // the innermost key; "" = the message as a whole
	Err   error
}

func (e *FieldError) Error() string {
	if e.Field == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("field %.64q: %v", e.Field, e.Err)
}

func (e *FieldError) Unwrap() error { return e.Err }

// shape is what a field accepts. The library is more lenient: it cuts integers to their field, reads a bin as a str and
// an array as a struct, and allocates a list before it has seen a value.
type shape struct {
	typ    reflect.Type
	most   int               // bytes or values
	elem   *shape            // of a list
	fields map[string]*shape // of a struct; nil for a key that must not be used

	durations bool // it is or contains a time.Duration
}

var shapes sync.Map // by reflect.Type

func shapeOf(t reflect.Type) *shape {
	s, ok := shapes.Load(t)
	if !ok {
		s, _ = shapes.LoadOrStore(t, newShape(t, ""))
	}
	return s.(*shape)
}

func newShape(t reflect.Type, limits string) *shape {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	s := &shape{typ: t, most: math.MaxInt32, durations: t == durationType}
	most, inner, _ := strings.Cut(limits, ",")
	if n, err := strconv.Atoi(most); err == nil {
		s.most = n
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
				s.fields[TagName(f)], s.durations = field, s.durations || field.durations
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
	strict bool
	budget int // bytes
}

func (c *checker) check(s *shape) *FieldError {
	switch t, zero := s.typ, reflect.Zero(s.typ); {
	case s.fields != nil:
		return c.checkStruct(s)
	case s.elem != nil:
		return c.checkList(s)
	case t.Kind() == reflect.String:
		c.limit(len(c.Str(math.MaxInt32)), s.most, "bytes")
	case t.Kind() == reflect.Slice:
		c.limit(len(c.Bin(math.MaxInt32)), s.most, "bytes")
	case t.Kind() == reflect.Array:
		if len(c.Bin(t.Len())) != t.Len() {
			c.Fail(ErrCount)
		}
	case t.Kind() == reflect.Bool:
		c.Bool()
	case zero.CanUint():
		c.UintMax(math.MaxUint64 >> (64 - t.Bits()))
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
	default:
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
	c.limit(n, s.most, "values")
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
	const exponent = 0x7ff << 52
	if h, ok := c.head(classFloat); ok {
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
	h, ok := c.head(classTime)
	if !ok {
		return
	}

	var seconds, nanoseconds int64 // the seconds of the two short forms are always in range
	switch b := c.b[c.off:h.next]; len(b) {
	case 2 + 8:
		nanoseconds = int64(bigEndian(b[2:]) >> 34)
	case 3 + 12:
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

func tooMany(n uint64, most int, unit string) error {
	return limitError(fmt.Sprintf("it has %d %s; give at most %d", n, unit, most))
}

func (c *checker) limit(n, most int, unit string) {
	if n > most && c.err == nil {
		c.err = tooMany(uint64(n), most, unit)
	}
}

func (c *checker) result() *FieldError {
	if c.err != nil {
		return &FieldError{Err: c.err}
	}
	return nil
}
