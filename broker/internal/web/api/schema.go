package api

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Schema is the part of JSON Schema that the OpenAPI document uses. The zero value allows everything.
type Schema struct {
	Ref         string             `json:"$ref,omitempty"`
	Type        []string           `json:"type,omitempty"`
	Format      string             `json:"format,omitempty"`
	Encoding    string             `json:"contentEncoding,omitempty"`
	Description string             `json:"description,omitempty"`
	Properties  map[string]*Schema `json:"properties,omitempty"`
	Required    []string           `json:"required,omitempty"`
	Values      *Schema            `json:"additionalProperties,omitempty"`
	Items       *Schema            `json:"items,omitempty"`
	AnyOf       []*Schema          `json:"anyOf,omitempty"`
}

// schemaOf describes how encoding/json writes values of the type of v, which must not be recursive.
func schemaOf(v any) *Schema {
	choices, ok := v.(OneOf)
	if !ok {
		t := reflect.TypeOf(v)
		if t.Kind() == reflect.Pointer { // a whole body is never null
			t = t.Elem()
		}
		return schemaOfType(t)
	}
	s := &Schema{}
	for _, choice := range choices {
		s.AnyOf = append(s.AnyOf, schemaOf(choice))
	}
	return s
}

func schemaOfType(t reflect.Type) *Schema {
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Pointer:
		s := schemaOfType(t.Elem())
		if len(s.Type) == 1 {
			s.Type = append(s.Type, "null")
		}
		return s
	case t == reflect.TypeFor[time.Time]():
		return &Schema{Type: []string{"string"}, Format: "date-time"}
	case t.Kind() == reflect.Interface, implements[json.Marshaler](t), implements[json.Unmarshaler](t):
		return &Schema{}
	case t.Kind() == reflect.String, implements[encoding.TextMarshaler](t), implements[encoding.TextUnmarshaler](t):
		return &Schema{Type: []string{"string"}}
	case t.Kind() == reflect.Bool:
		return &Schema{Type: []string{"boolean"}}
	case zero.CanInt(), zero.CanUint():
		return &Schema{Type: []string{"integer"}, Format: "int64"}
	case zero.CanFloat():
		return &Schema{Type: []string{"number"}}
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return &Schema{Type: []string{"string", "null"}, Encoding: "base64"}
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return &Schema{Type: []string{"array", "null"}, Items: schemaOfType(t.Elem())}
	case t.Kind() == reflect.Map:
		return &Schema{Type: []string{"object", "null"}, Values: schemaOfType(t.Elem())}
	}
	s := &Schema{Type: []string{"object"}, Properties: map[string]*Schema{}}
	s.addFields(t, true)
	slices.Sort(s.Required)
	s.Required = slices.Compact(s.Required)
	return s
}

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// addFields adds the fields of a struct, and those of the structs that it embeds.
func (s *Schema) addFields(t reflect.Type, required bool) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch embedded := f.Anonymous && name == ""; {
		case embedded && f.Type.Kind() == reflect.Pointer:
			s.addFields(f.Type.Elem(), false)
		case embedded:
			s.addFields(f.Type, required)
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			s.Properties[name] = schemaOfType(f.Type)
			if strings.Contains(options, "string") {
				s.Properties[name] = schemaOf("")
			}
			s.Properties[name].Description = f.Tag.Get("doc")
			if required && !strings.Contains(options, "omit") {
				s.Required = append(s.Required, name)
			}
		}
	}
}
