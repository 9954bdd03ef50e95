package protocol

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
)

// jsonField is a field of a struct, or of a struct that it embeds.
type jsonField struct {
	reflect.StructField
	name     string
	optional bool // left out if it is zero or empty
	value    reflect.Value
}

// fieldsByType caches the results of jsonFieldsOf, because a list has thousands of structs of one type.
var fieldsByType sync.Map

// jsonFieldsOf returns the fields that JSON shows of a struct, without values.
func jsonFieldsOf(t reflect.Type) []jsonField {
	if cached, ok := fieldsByType.Load(t); ok {
		return cached.([]jsonField)
	}

	var fields []jsonField
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.Anonymous && name != "-" {
			fields = append(fields, jsonField{StructField: f, name: name, optional: options != ""})
		}
	}
	fieldsByType.Store(t, fields)
	return fields
}

// jsonFields yields the fields that JSON shows of the struct behind pointer, including those of embedded structs.
func jsonFields(pointer any) iter.Seq[jsonField] {
	return func(yield func(jsonField) bool) {
		v := reflect.ValueOf(pointer).Elem()
		for _, f := range jsonFieldsOf(v.Type()) {
			f.value = v.FieldByIndex(f.Index)
			if !yield(f) {
				return
			}
		}
	}
}

func (f *jsonField) empty() bool {
	return f.value.IsZero() || f.value.Kind() == reflect.Slice && f.value.Len() == 0
}

func (f *jsonField) embedded() bool { return len(f.Index) > 1 }

// pointer returns a pointer to the field for package json. Durations get a type that is written as text, such as
// "1m30s".
func (f *jsonField) pointer() any {
	switch p := f.value.Addr().Interface().(type) {
	case *time.Duration:
		return (*units.Duration)(p)
	case *[]time.Duration:
		return (*durations)(p)
	case *time.Time:
		return (*units.Timestamp)(p)
	default:
		return p
	}
}

type durations []time.Duration

func (d durations) MarshalJSON() ([]byte, error) {
	list := make([]units.Duration, len(d))
	for i := range d {
		list[i] = units.Duration(d[i])
	}
	return json.Marshal(list)
}

func (d *durations) UnmarshalJSON(b []byte) error {
	var list []units.Duration
	err := json.Unmarshal(b, &list)
	*d = make(durations, len(list))
	for i := range list {
		(*d)[i] = time.Duration(list[i])
	}
	return err
}

// marshal is json.Marshal for a struct with durations, or with fields that sometimes have no meaning. It leaves out
// those for which skip is true.
func marshal(pointer any, skip func(*jsonField) bool) ([]byte, error) {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	separator := `"`
	e.SetEscapeHTML(false) // keeps the '>' of patterns readable
	text.WriteString("{")

	var f jsonField // skip makes it escape, so it is allocated only once.
	for f = range jsonFields(pointer) {
		if f.optional && f.empty() || skip != nil && skip(&f) {
			continue
		}

		// The names are in the tags, and need no escapes.
		text.WriteString(separator)
		text.WriteString(f.name)
		text.WriteString(`":`)
		separator = `,"`

		if e.Encode(f.pointer()) != nil {
			return nil, fmt.Errorf("%s of %T has no JSON form: %v", f.name, pointer, f.value)
		}
		text.Truncate(text.Len() - 1) // Encode ends each value with a newline.
	}

	text.WriteString("}")
	return text.Bytes(), nil
}

// unmarshal reads what marshal writes. With strict, other members are an error.
func unmarshal(b []byte, pointer any, strict bool) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(b, &members); err != nil {
		return err
	}

	for f := range jsonFields(pointer) {
		if text, ok := members[f.name]; ok {
			if err := json.Unmarshal(text, f.pointer()); err != nil {
				return fmt.Errorf("%s: %w", f.name, err)
			}
			delete(members, f.name)
		}
	}

	if strict && len(members) > 0 {
		// Name the first field in sorted order, so that the error is always the same.
		return fmt.Errorf("unknown field %.64q", slices.Min(slices.Collect(maps.Keys(members))))
	}
	return nil
}

// describe lists the settings that a request gives, for the audit log.
func describe(spec any, reset []string) string {
	text, _ := marshal(spec, func(f *jsonField) bool { return f.empty() && !slices.Contains(reset, f.name) })
	return string(text)
}
