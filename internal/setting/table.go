package setting

import (
	"bytes"
	"fmt"
	"iter"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Setting is one row of a table.
type Setting struct {
	Number  uint8  // in commands and checkpoints; rising, and never used again
	Name    string // in every interface; the field of the spec has it as its JSON name
	Type    Type
	Choices []string // of a Choice
	Default string   // replaces the zero value; "" = none
	Limit   bool     // 0 means no limit
	Max     uint64   // of a number, a duration in nanoseconds, or the bytes of a Text; 0 = the most of its type
	With    string   // an earlier Bool, without which this setting must be zero
	Fixed   bool     // it cannot change

	Since format.ClusterVersion // that added it; before, the setting is zero
	Kafka string                // its name among the configs of a Kafka topic; "" = none
	Doc   string                // for the OpenAPI document

	field int // its index in the spec
}

// Table has the settings of one kind of resource. S is its spec, a struct with one field for each setting.
type Table[S any] struct {
	Rows  []Setting
	noun  string
	check func(*S) error // of settings that depend on each other
}

func newTable[S any](noun string, check func(*S) error, rows ...Setting) *Table[S] {
	fields := reflect.VisibleFields(reflect.TypeFor[S]())
	for i := range rows {
		r := &rows[i]
		r.field = slices.IndexFunc(fields, func(f reflect.StructField) bool { return codec.TagName(f) == r.Name })
		if r.field < 0 || len(fields) != len(rows) || i > 0 && r.Number <= rows[i-1].Number {
			panic(fmt.Sprintf("setting %s of a %s: each field needs one row, and the numbers must rise", r.Name, noun))
		}
	}
	return &Table[S]{rows, noun, check}
}

// Values yields the settings of spec, in the order of their numbers.
func (t *Table[S]) Values(spec *S) iter.Seq[Value] {
	return func(yield func(Value) bool) {
		for i := range t.Rows {
			if !yield(t.value(spec, i)) {
				return
			}
		}
	}
}

func (t *Table[S]) value(spec *S, row int) Value {
	return Value{&t.Rows[row], reflect.ValueOf(spec).Elem().Field(t.Rows[row].field)}
}

// Find returns the setting of spec with this name. The error lists the names.
func (t *Table[S]) Find(spec *S, name string) (Value, error) {
	if i := slices.IndexFunc(t.Rows, func(r Setting) bool { return r.Name == name }); i >= 0 {
		return t.value(spec, i), nil
	}
	var names []string
	for _, r := range t.Rows {
		names = append(names, r.Name)
	}
	return Value{}, fmt.Errorf("a %s has no setting %.64q; it has %s", t.noun, name, strings.Join(names, ", "))
}

// given yields the settings of a change: those that are not zero, and those that reset names.
func (t *Table[S]) given(spec *S, reset []string) iter.Seq[Value] {
	return func(yield func(Value) bool) {
		for v := range t.Values(spec) {
			if (!v.IsZero() || slices.Contains(reset, v.Name)) && !yield(v) {
				return
			}
		}
	}
}

// Check checks each value and name of a request by itself. Only what passes can be stored without a change of meaning.
func (t *Table[S]) Check(spec *S, reset []string) error {
	for _, name := range reset {
		if _, err := t.Find(spec, name); err != nil {
			return err
		}
	}
	for v := range t.Values(spec) {
		if err := v.check(); err != nil {
			return fmt.Errorf("%s: %w", v.Name, err)
		}
	}
	return nil
}

// CheckChange is Check for a request that must change something. It returns reset without the settings that a cluster
// version lacks: they are zero anyway, and a command must not name them.
func (t *Table[S]) CheckChange(spec *S, reset []string, version format.ClusterVersion) (known []string, err error) {
	if err := t.Check(spec, reset); err != nil {
		return nil, err
	}
	err = fmt.Errorf("there is nothing to change; give at least one setting of the %s", t.noun)
	for v := range t.given(spec, reset) {
		err = nil
		if v.IsZero() && v.Since <= version {
			known = append(known, v.Name)
		}
	}
	return known, err
}

// Complete fills in the defaults of a cluster version, and checks the settings as a whole.
func (t *Table[S]) Complete(spec *S, version format.ClusterVersion) error {
	for v := range t.Values(spec) {
		switch applies := t.Applies(spec, v); {
		case !applies && !v.IsZero():
			return fmt.Errorf("%s is a setting of a %s with %s; set %s, or omit it", v.Name, t.noun, v.With, v.With)
		case applies && v.IsZero() && v.Default != "" && v.Since <= version:
			if err := v.Set(v.Default); err != nil {
				return err
			}
		}
	}

	if err := t.Check(spec, nil); err != nil {
		return err
	}
	return t.check(spec)
}

// Applies reports whether a setting of spec has a meaning; see Setting.With.
func (t *Table[S]) Applies(spec *S, v Value) bool {
	if v.With == "" {
		return true
	}
	with, _ := t.Find(spec, v.With)
	return !with.IsZero()
}

// Alter returns old with the settings that are not zero in change, and with the defaults of the others that reset
// names. Settings that lose their meaning are dropped. The result is complete.
func (t *Table[S]) Alter(old, change *S, reset []string, version format.ClusterVersion) (S, error) {
	next := *old
	for i := range t.Rows {
		v := t.value(&next, i)
		to := t.value(change, i)
		switch applies := t.Applies(&next, v); {
		case !applies && to.String() == v.String(): // the change only repeats it
			v.Clear()
		case !applies, !to.IsZero(), slices.Contains(reset, v.Name):
			v.field.Set(to.field)
		}
	}

	err := t.Complete(&next, version)
	for i := range t.Rows {
		if v := t.value(&next, i); err == nil && v.Fixed && v.String() != t.value(old, i).String() {
			err = fmt.Errorf("%s cannot change; create another %s", v.Name, t.noun)
		}
	}
	return next, err
}

// Same reports whether all settings are the same.
func (t *Table[S]) Same(a, b *S) bool {
	encode := func(spec *S) []byte { return codec.AppendFields(nil, func(f *codec.Fields) { t.Fields(f, spec, nil) }) }
	return bytes.Equal(encode(a), encode(b))
}

// Since returns the lowest cluster version that has the settings of a request.
func (t *Table[S]) Since(spec *S, reset []string) (version format.ClusterVersion) {
	for v := range t.given(spec, reset) {
		version = max(version, v.Since)
	}
	return version
}

// Fields visits settings as commands and checkpoints store them: one list of [number, value], by rising number. It has
// the settings that are not zero. For a change, it also has those in reset, with their zero value; otherwise reset is
// nil. So a new setting needs no new kind of command, and changes no checkpoint until somebody uses it.
func (t *Table[S]) Fields(f *codec.Fields, spec *S, reset *[]string) {
	var pairs []Value
	switch {
	case f.Reading():
	case reset == nil:
		pairs = slices.Collect(t.given(spec, nil))
	default:
		pairs = slices.Collect(t.given(spec, *reset))
	}

	var last uint8
	codec.List(f, &pairs, math.MaxUint8, func(f *codec.Fields, v *Value) {
		f.Exact(func(f *codec.Fields) {
			if !f.Reading() {
				codec.Uint(f, &v.Number)
				v.visit(f)
				return
			}
			last = t.readPair(f, spec, reset, last)
		})
	})
}

// readPair reads a setting with a number above last, and returns that number.
func (t *Table[S]) readPair(f *codec.Fields, spec *S, reset *[]string, last uint8) (number uint8) {
	codec.Uint(f, &number)
	i := slices.IndexFunc(t.Rows, func(r Setting) bool { return r.Number == number })
	if i < 0 || number <= last {
		f.Require(false, fmt.Errorf("setting %d of a %s is unknown, or out of order", number, t.noun))
		return number
	}

	v := t.value(spec, i)
	v.visit(f)
	if v.IsZero() {
		f.Require(reset != nil, codec.ErrRange)
		if reset != nil {
			*reset = append(*reset, v.Name)
		}
	}
	return number
}
