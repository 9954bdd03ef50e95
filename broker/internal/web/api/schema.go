package api

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// schema is the part of JSON Schema that the OpenAPI document uses.
type schema struct {
	Ref         string             `json:"$ref,omitempty"`
	Type        any                `json:"type,omitempty"` // a string, or several
	Format      string             `json:"format,omitempty"`
	Encoding    string             `json:"contentEncoding,omitempty"`
	Description string             `json:"description,omitempty"`
	Enum        []string           `json:"enum,omitempty"`
	Default     any                `json:"default,omitempty"`
	Minimum     *int               `json:"minimum,omitempty"`
	Maximum     uint64             `json:"maximum,omitempty"`
	MaxLength   int                `json:"maxLength,omitempty"`
	MaxItems    int                `json:"maxItems,omitempty"`
	Properties  map[string]*schema `json:"properties,omitempty"`
	Required    []string           `json:"required,omitempty"`
	Values      *schema            `json:"additionalProperties,omitempty"`
	Items       *schema            `json:"items,omitempty"`
	AnyOf       []*schema          `json:"anyOf,omitempty"`
}

// schemas derives schemas from Go types, which must not be recursive. Objects and enums become named components.
type schemas struct {
	named      map[string]*schema
	bodyMethod string // while a request body is being described, the method of that request; otherwise ""
	err        error
}

// ref registers a schema as a named component and returns a reference to it. Two different schemas with the same name
// are an error.
func (s *schemas) ref(name string, component *schema) *schema {
	if other := s.named[name]; name == "" || other != nil && !reflect.DeepEqual(other, component) {
		s.err = errors.Join(s.err, fmt.Errorf("a schema needs a name of its own, not %q", name))
	}
	s.named[name] = component
	return &schema{Ref: "#/components/schemas/" + name}
}

// renamed overrides the names that nameOf would give to some components. "Client", for example, would collide with the
// type of that name in generated clients.
var renamed = map[string]string{"Cert": "Certificate", "Client": "ClientConnection", "Fields": "NewRecord",
	"Order": "GroupOrder", "ReadEventEvent": "ReadEventKind"}

// nameOf derives a component's name from a Go name: TopicInfo becomes Topic, TopicSpec becomes TopicSettings, and
// page[protocol.TopicInfo] becomes TopicPage.
func nameOf(goName string) string {
	if generic, argument, ok := strings.Cut(strings.TrimSuffix(goName, "]"), "["); ok {
		return nameOf(argument[strings.LastIndex(argument, ".")+1:]) + nameOf(generic)
	}

	name := strings.TrimSuffix(goName, "Info")
	first := min(len(goName), 1) // an unnamed type has no first letter
	if resource, ok := strings.CutSuffix(name, "Spec"); ok {
		name = resource + "Settings"
	}
	name = strings.ToUpper(name[:first]) + name[first:]
	return cmp.Or(renamed[name], name)
}

// of describes the JSON form of the type of v.
func (s *schemas) of(v any) *schema {
	choices, ok := v.(oneOf)
	if !ok {
		return s.ofType(reflect.TypeOf(v))
	}
	union := &schema{}
	for _, choice := range choices.values {
		union.AnyOf = append(union.AnyOf, s.of(choice))
	}
	return s.ref(choices.name, union)
}

// special describes the types whose JSON form does not follow from their kind. For the others it returns nil.
func (s *schemas) special(t reflect.Type) *schema {
	switch reflect.New(t).Interface().(type) {
	case *time.Time, *units.Timestamp:
		return &schema{Type: "string", Format: "date-time"}
	case *time.Duration:
		return s.ref("Duration", &schema{Type: "string", Description: "Such as 500ms, 1m30s or 7d."})
	case *[]byte:
		return &schema{Type: "string", Encoding: "base64"}
	case *recordjson.Text:
		return orNull(s.of(""))
	case *recordjson.EventTime:
		return s.ref("EventTime", &schema{Description: "Responses use a number only for times outside the years 0 to 9999.",
			AnyOf: []*schema{s.ref("Time", s.of(time.Time{})), s.ref("UnixMilliseconds", s.of(int64(0)))}})
	case *protocol.HeaderFilter:
		return s.of(recordjson.Header{})
	case *policy.Verb:
		return s.enum("Verb", namesOf(policy.Verbs()))
	case *document:
		return s.ref("OpenAPIDocument", &schema{Type: "object", Values: &schema{}})
	case encoding.TextMarshaler:
		return s.of("")
	}
	return nil
}

// ofType describes the JSON form of a Go type. A struct becomes a named component, and the result refers to it. For a
// type without a JSON form, ofType records an error in s.err.
func (s *schemas) ofType(t reflect.Type) *schema {
	if schema := s.special(t); schema != nil {
		return schema
	}

	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Pointer:
		return s.ofType(t.Elem())
	case t.Kind() == reflect.String:
		return &schema{Type: "string"}
	case t.Kind() == reflect.Bool:
		return &schema{Type: "boolean"}
	case zero.CanInt():
		return &schema{Type: "integer", Format: "int64"}
	case zero.CanUint():
		return &schema{Type: "integer", Format: "int64", Minimum: new(0)}
	case zero.CanFloat():
		return &schema{Type: "number", Format: "double"}
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return &schema{Type: "array", Items: s.ofType(t.Elem())}
	case t.Kind() == reflect.Map:
		return &schema{Type: "object", Values: s.ofType(t.Elem())}
	case t.Kind() == reflect.Struct:
		result := &schema{Type: "object", Properties: map[string]*schema{}}
		s.addFields(result, t, true)
		slices.Sort(result.Required)
		result.Required = slices.Compact(result.Required) // a struct and one that it embeds may have the same field
		return s.ref(nameOf(t.Name()), result)
	}

	s.err = errors.Join(s.err, fmt.Errorf("%v has no schema", t))
	return &schema{}
}

// addFields adds the fields of a struct, and those of the structs that it embeds.
func (s *schemas) addFields(into *schema, t reflect.Type, required bool) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch embedded := f.Anonymous && name == ""; {
		case embedded && f.Type.Kind() == reflect.Pointer:
			// An embedded pointer may be nil, so none of its fields is required.
			s.addFields(into, f.Type.Elem(), false)
		case embedded:
			// The figures of a node are optional too: they are missing if the node does not answer.
			s.addFields(into, f.Type, required && f.Type != reflect.TypeFor[protocol.NodeFigures]())
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			property, always := s.property(t, f, name, !strings.Contains(options, "omit"))
			into.Properties[name] = property
			if required && always {
				into.Required = append(into.Required, name)
			}
		}
	}
}

// property describes a field, and reports whether the JSON always has it. written says that the field's tag has no
// option to omit it.
func (s *schemas) property(owner reflect.Type, f reflect.StructField, name string, written bool) (*schema, bool) {
	property, always := s.setting(owner, f, name)
	if property == nil {
		property = s.tagged(owner, f)
		always = written
	}

	// The tag max limits the length of a string or a list. Without the tag Atoi returns 0, which is left out.
	limits := f.Tag.Get("max")
	if property.Items != nil {
		items, _, _ := strings.Cut(limits, ",")
		property.MaxItems, _ = strconv.Atoi(items)
	} else if property.Type == "string" && property.Encoding == "" {
		property.MaxLength, _ = strconv.Atoi(limits)
	}

	// In an answer, a nil field is null. The schema of a request offers no null: generated clients would send it for every
	// field that their caller leaves out, and so reset settings.
	k := f.Type.Kind()
	canBeNil := k == reflect.Pointer || k == reflect.Slice || k == reflect.Map
	if written && s.bodyMethod == "" && canBeNil {
		property = orNull(property)
	}
	return property, always
}

// tagged describes a field by its type and its tags.
func (s *schemas) tagged(owner reflect.Type, f reflect.StructField) *schema {
	property := s.ofType(f.Type)
	if values := f.Tag.Get("enum"); values != "" {
		property = s.fieldEnum(owner, f, strings.Split(values, ","))
	} else if owner == reflect.TypeFor[Problem]() && f.Name == "Code" {
		property = s.enum("ErrorCode", namesOf(protocol.Codes()))
	}
	property.Description = f.Tag.Get("doc")
	property.Format = cmp.Or(f.Tag.Get("format"), property.Format)
	return property
}

// fieldEnum describes an enum, and names it after the field's type. If that type is a plain string, the name is made
// from the names of the struct and the field.
func (s *schemas) fieldEnum(owner reflect.Type, f reflect.StructField, values []string) *schema {
	if f.Type.PkgPath() == "" {
		return s.enum(nameOf(nameOf(owner.Name())+f.Name), values)
	}
	return s.enum(nameOf(f.Type.Name()), values)
}

func (s *schemas) enum(name string, values []string) *schema {
	return s.ref(name, &schema{Type: "string", Enum: values})
}

func namesOf[T fmt.Stringer](values []T) (names []string) {
	for _, v := range values {
		names = append(names, v.String())
	}
	return names
}

func orNull(s *schema) *schema {
	if s.Ref != "" {
		return &schema{Description: s.Description, AnyOf: []*schema{{Ref: s.Ref}, {Type: "null"}}}
	}
	s.Type = []any{s.Type, "null"}
	return s
}
