package setting

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Type says how a setting is written, and which Go type its field has.
type Type uint8

// Types of settings.
const (
	Bool      Type = iota + 1 // bool
	Count                     // uint32
	Number                    // uint64
	Size                      // uint64: bytes, also written as 512MiB or 10GB
	Duration                  // time.Duration: 0, or at least 1ms; stored in milliseconds
	Text                      // string
	Choice                    // a string type: one of Setting.Choices
	Durations                 // []time.Duration
	Patterns                  // []string: names or patterns of topics
	Headers                   // []protocol.HeaderFilter
)

// List reports whether a setting has several values.
func (t Type) List() bool { return t >= Durations }

// Limits of stored values. The limits of requests, which are in the struct tags of the specs, must not be higher.
const (
	textBytesMax = 255
	valuesMax    = 64
)

// Value is one setting of one spec.
type Value struct {
	*Setting
	field reflect.Value
}

// Pointer returns the address of the field.
func (v Value) Pointer() any { return v.field.Addr().Interface() }

// IsZero reports whether the setting has no value of its own.
func (v Value) IsZero() bool { return v.field.IsZero() || v.Type.List() && v.field.Len() == 0 }

// Clear sets the zero value.
func (v Value) Clear() { v.field.SetZero() }

// Set parses a value as people write it, and checks it. An empty text clears the setting, which selects its default.
// For a list, Set appends, so that a flag can be repeated; durations may also be separated by commas. After an error,
// the field may hold an invalid value.
func (v Value) Set(text string) (err error) {
	if text == "" {
		v.Clear()
		return nil
	}

	switch p := v.Pointer().(type) {
	case *bool:
		*p, err = strconv.ParseBool(text)
		if err != nil {
			err = fmt.Errorf("%.64q is neither true nor false", text)
		}
	case *uint32, *uint64:
		err = v.setNumber(text)
	case *time.Duration:
		*p, err = units.ParseDuration(text)
	case *[]time.Duration:
		for item := range strings.SplitSeq(text, ",") {
			d, parseErr := units.ParseDuration(item)
			*p = append(*p, d)
			err = cmp.Or(err, parseErr)
		}
	case *[]string:
		*p = append(*p, text)
	case *[]protocol.HeaderFilter:
		*p = append(*p, protocol.HeaderFilter{})
		err = (*p)[len(*p)-1].Set(text)
	default: // Text and Choice. A Choice can have its own string type, so this needs reflection.
		v.field.SetString(text)
	}

	return cmp.Or(err, v.check())
}

func (v Value) setNumber(text string) error {
	if v.Type == Size {
		n, err := units.ParseSize(text)
		v.field.SetUint(n)
		return err
	}

	n, err := strconv.ParseUint(text, 10, v.field.Type().Bits())
	if err != nil {
		return fmt.Errorf("%.64q is not a whole number from 0 to %d", text, v.maximum())
	}
	v.field.SetUint(n)
	return nil
}

// SetJSON is Set for a JSON value: a string, a number or a bool, or an array for a list. null is the zero value.
func (v Value) SetJSON(value json.RawMessage) error {
	v.Clear()
	items := []json.RawMessage{value}
	switch {
	case bytes.Equal(value, []byte("null")):
		return nil
	case v.Type.List():
		items = nil // Otherwise Unmarshal would reuse the first item, and overwrite value.
		if json.Unmarshal(value, &items) != nil || len(items) > valuesMax {
			return fmt.Errorf("give an array of at most %d values", valuesMax)
		}
	}

	for _, item := range items {
		// A JSON string is unquoted. For a number or a bool that fails, and Set parses the raw text.
		text := string(item)
		if json.Unmarshal(item, &text) != nil && (v.Type == Text || v.Type == Patterns) {
			return fmt.Errorf("%.64s is not a string", item)
		}

		// Set would take an empty text as a request to clear the whole list.
		if v.Type.List() && (text == "" || string(item) == "null") {
			return errors.New("the array has an empty value")
		}
		if err := v.Set(text); err != nil {
			return err
		}
	}

	return nil
}

// String returns the value for people. Spaces separate the values of a list.
func (v Value) String() string {
	text := fmt.Sprint(v.field)
	switch p := v.Pointer().(type) {
	case *time.Duration:
		text = units.Duration(*p).String()
	case *[]time.Duration:
		list := make([]units.Duration, len(*p))
		for i, d := range *p {
			list[i] = units.Duration(d)
		}
		text = fmt.Sprint(list)
	}

	if v.Type.List() {
		return text[1 : len(text)-1] // This drops the brackets that fmt puts around a slice.
	}
	return text
}

// maximum returns the highest allowed number, duration in nanoseconds, or length of a text.
func (v Value) maximum() uint64 {
	switch v.Type {
	case Count:
		return cmp.Or(v.Max, math.MaxUint32)
	case Text, Choice:
		return cmp.Or(v.Max, textBytesMax)
	}
	return cmp.Or(v.Max, math.MaxInt64)
}

// check checks the value against the range or syntax of its type. For a list, it returns the first error.
func (v Value) check() (err error) {
	switch v.Type {
	case Count, Number, Size:
		if n := v.field.Uint(); n > v.maximum() {
			return fmt.Errorf("%d is too much; give at most %d", n, v.maximum())
		}
	case Text:
		if n := v.field.Len(); uint64(n) > v.maximum() {
			return fmt.Errorf("%d bytes are too many; give at most %d", n, v.maximum())
		}
	case Duration:
		return v.checkDuration(time.Duration(v.field.Int()))
	case Durations:
		for _, d := range *v.Pointer().(*[]time.Duration) {
			err = cmp.Or(err, v.checkDuration(d))
		}
	case Choice:
		if !v.IsZero() && !slices.Contains(v.Choices, v.field.String()) {
			return errors.New("use " + strings.Join(v.Choices, " or "))
		}
	case Patterns:
		for _, text := range *v.Pointer().(*[]string) {
			_, parseErr := topic.ParsePattern(text)
			err = cmp.Or(err, parseErr)
		}
	}
	return err
}

func (v Value) checkDuration(d time.Duration) error {
	switch limit := time.Duration(v.maximum()); {
	case d != 0 && d < time.Millisecond: // It would be stored as 0 ms, which has another meaning.
		return fmt.Errorf("%v is too short; give at least 1ms, or 0s", d)
	case d > limit:
		return fmt.Errorf("%v is too long; give at most %v", units.Duration(d), units.Duration(limit))
	}
	return nil
}

// visit encodes or decodes the stored form of the value.
func (v Value) visit(f *codec.Fields) {
	str := func(f *codec.Fields, s *string) { codec.Str(f, s, textBytesMax) }
	switch p := v.Pointer().(type) {
	case *bool:
		f.Bool(p)
	case *uint32:
		codec.Uint(f, p)
	case *uint64:
		codec.Uint(f, p)
	case *time.Duration:
		f.Duration(p)
	case *[]time.Duration:
		codec.List(f, p, valuesMax, (*codec.Fields).Duration)
	case *[]string:
		codec.List(f, p, valuesMax, str)
	case *[]protocol.HeaderFilter:
		codec.Packed(f, p, valuesMax, func(h *protocol.HeaderFilter, f *codec.Fields) {
			str(f, &h.Name)
			f.Bin(&h.Value, textBytesMax)
			f.Bool(&h.Nil)
		})
	default: // Text and Choice. Only decoding may set the field, because other goroutines can be reading the spec.
		text := v.field.String()
		codec.Str(f, &text, int(v.maximum()))
		if f.Reading() {
			v.field.SetString(text)
		}
	}
}
