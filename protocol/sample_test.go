package protocol_test

import (
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// fill says what stands in each number, text and list of a message.
type fill struct {
	name string
	uint func() uint64 // cut to the field's width
	int  func() int64
	text func() string
	len  int // of lists and blobs
	yes  bool
	time func() time.Time
	real float64

	management bool // of the message that is filled
}

// fills returns the ways to fill one message, which make its three golden frames. A counter gives every field of
// "typical" another value, so that two exchanged fields show. Call fills once for each message: then the frames of one
// kind do not depend on those of others.
func fills() []fill {
	n := 0
	count := func() int { n++; return n }
	return []fill{
		{"zero", func() uint64 { return 0 }, func() int64 { return 0 }, func() string { return "" }, 0, false,
			func() time.Time { return time.Time{} }, 0, false},
		{"typical", func() uint64 { return uint64(count() * 40) }, func() int64 { return int64(count()) * 1_000_003 },
			func() string { return fmt.Sprintf("text-%d.ü", count()) }, 3, true,
			func() time.Time { return time.UnixMilli(1_789_000_000_000 + int64(count())*500).UTC() }, 1.5, false},
		{"extreme", func() uint64 { return math.MaxUint64 }, func() int64 { return math.MinInt64 },
			func() string { return "\u0000\U0010FFFF" }, 1, true,
			func() time.Time { return time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC) }, math.MaxFloat64, false},
	}
}

// message fills every field of a message of kind k.
func (f fill) message(k protocol.Kind) protocol.Message {
	m := protocol.New(k)
	f.management = k.Management()
	f.value(reflect.ValueOf(m).Elem())
	return m
}

func (f fill) value(v reflect.Value) {
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		if f.management {
			*p = f.time()
		} else {
			*p = codec.TimeOf(f.int())
		}
		return
	case *time.Duration:
		*p = codec.DurationOf(f.uint())
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			f.value(v.Field(i))
		}
	case reflect.Pointer:
		if f.yes {
			v.Set(reflect.New(v.Type().Elem()))
			f.value(v.Elem())
		}
	case reflect.Slice:
		// When empty, the lists of a management message and the bytes of other messages are not nil.
		if f.len > 0 || isBytes(v.Type()) != f.management {
			v.Set(reflect.MakeSlice(v.Type(), f.len, f.len))
		}
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			f.value(v.Index(i))
		}
	case reflect.String:
		v.SetString(f.text())
	case reflect.Bool:
		v.SetBool(f.yes)
	case reflect.Int64, reflect.Int:
		v.SetInt(f.int())
	case reflect.Float64:
		v.SetFloat(f.real)
	default:
		n := f.uint()
		v.SetUint(max(n&(1<<v.Type().Bits()-1), min(n, 1))) // a narrow field must not become zero, and be left out
	}
}

func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

// sample is a typical message of kind k.
func sample(k protocol.Kind) protocol.Message { return fills()[1].message(k) }

// body is the frame of m without its length.
func body(m protocol.Message, id uint64) []byte { return protocol.AppendFrame(nil, m, id)[4:] }
