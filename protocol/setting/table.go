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
	Number  uint8  // identifies the setting in commands and checkpoints; rises with each row, never reused
	Name    string // its name in every interface, and the JSON name of its field in the spec
	Type    Type
	Choices []string // the allowed values, if Type is Choice
	Default string   // replaces the zero value; empty if there is no default
	Limit   bool     // The setting is a limit, and its value 0 means unlimited.
	Max     uint64   // the highest number, nanoseconds, or bytes of a Text; 0 means the maximum of the type
	With    string   // the name of an earlier Bool setting; unless that is true, this one must be zero
	Fixed   bool     // The setting cannot change after creation.

	Since format.ClusterVersion // the cluster version that added the setting; in older ones it is zero
	Kafka string                // its name among the configs of a Kafka topic; empty if it has none
	Doc   string                // its description in the manual and the OpenAPI document

	field int // the index of its field in the spec
}

// Table has the settings of one kind of resource. S is its spec, a struct with one field for each setting.
type Table[S any] struct {
	Rows  []Setting
	noun  string         // names the resource in error texts
	check func(*S) error // checks the settings that depend on each other
}

// newTable matches each row to a field of S. It panics at program start if the rows and the fields differ.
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

// given yields the settings that a request sets: those that are not zero in spec, and those listed in reset.
func (t *Table[S]) given(spec *S, reset []string) iter.Seq[Value] {
	return func(yield func(Value) bool) {
		for v := range t.Values(spec) {
			if (!v.IsZero() || slices.Contains(reset, v.Name)) && !yield(v) {
				return
			}
		}
	}
}

// Check checks each value and each name in reset on its own. Call it before you encode a request: encoding could change
// the meaning of an invalid value, such as a duration below 1ms.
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

// Applies reports whether a setting has an effect in spec. It has none while the setting that Setting.With names is
// off.
func (t *Table[S]) Applies(spec *S, v Value) bool {
	if v.With == "" {
		return true
	}
	with, _ := t.Find(spec, v.With)
	return !with.IsZero()
}

// Alter returns a changed copy of old. Settings that are not zero in change get that value, and other settings listed
// in reset get their default. Settings that no longer apply are cleared. The result has passed Complete.
func (t *Table[S]) Alter(old, change *S, reset []string, version format.ClusterVersion) (S, error) {
	next := *old

	// Setting.With names an earlier row, so Applies already sees the new value of that row.
	for i := range t.Rows {
		v := t.value(&next, i)
		to := t.value(change, i)
		switch applies := t.Applies(&next, v); {
		case !applies && to.String() == v.String(): // Merely repeating the old value is no error.
			v.Clear()
		case !applies, !to.IsZero(), slices.Contains(reset, v.Name):
			// If the setting does not apply, this clears it, or sets a new value that Complete refuses.
			v.field.Set(to.field)
		}
	}

	// Fixed settings are compared after the defaults are filled in, so that a reset to the same value passes.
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

// Fields encodes or decodes settings as commands and checkpoints store them: a list of [number, value] pairs, sorted by
// number. Settings that are zero are left out. So a new setting needs no new kind of command, and changes no checkpoint
// until somebody uses it.
//
// reset is nil unless the command alters settings. The settings that it names are stored with their zero value.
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

	// A stored zero value means a reset, which only a command that alters settings may contain.
	if v.IsZero() {
		f.Require(reset != nil, codec.ErrRange)
		if reset != nil {
			*reset = append(*reset, v.Name)
		}
	}
	return number
}
