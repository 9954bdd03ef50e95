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

	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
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
	named map[string]*schema
	body  string // the method of the request whose body is being described; "" = it is no request body
	err   error
}

// ref makes s a component and returns a reference to it.
func (d *schemas) ref(name string, s *schema) *schema {
	if other := d.named[name]; name == "" || other != nil && !reflect.DeepEqual(other, s) {
		d.err = errors.Join(d.err, fmt.Errorf("a schema needs a name of its own, not %q", name))
	}
	d.named[name] = s
	return &schema{Ref: "#/components/schemas/" + name}
}

// renamed has the components for which nameOf finds no good name. Generated code has a Client of its own.
var renamed = map[string]string{"Cert": "Certificate", "Client": "ClientConnection", "Fields": "NewRecord",
	"Order": "GroupOrder", "ReadEventEvent": "ReadEventKind"}

// nameOf makes Topic of TopicInfo, TopicSettings of TopicSpec, and TopicPage of page[protocol.TopicInfo].
func nameOf(goName string) string {
	if generic, argument, ok := strings.Cut(strings.TrimSuffix(goName, "]"), "["); ok {
		return nameOf(argument[strings.LastIndex(argument, ".")+1:]) + nameOf(generic)
	}
	name := strings.TrimSuffix(goName, "Info")
	first := min(len(goName), 1)
	if resource, ok := strings.CutSuffix(name, "Spec"); ok {
		name = resource + "Settings"
	}
	name = strings.ToUpper(name[:first]) + name[first:]
	return cmp.Or(renamed[name], name)
}

// of describes the JSON form of the type of v.
func (d *schemas) of(v any) *schema {
	choices, ok := v.(oneOf)
	if !ok {
		return d.ofType(reflect.TypeOf(v))
	}
	s := &schema{}
	for _, choice := range choices.values {
		s.AnyOf = append(s.AnyOf, d.of(choice))
	}
	return d.ref(choices.name, s)
}

// special describes the types whose JSON form does not follow from their kind. For the others it returns nil.
func (s *schemas) special(t reflect.Type) *schema {
	switch reflect.New(t).Interface().(type) {
	case *time.Time:
		return &schema{Type: "string", Format: "date-time"}
	case *time.Duration:
		return s.ref("Duration", &schema{Type: "string", Description: "Such as 500ms, 1m30s or 7d."})
	case *[]byte:
		return &schema{Type: "string", Encoding: "base64"}
	case *recordjson.Text:
		return orNull(s.of(""))
	case *recordjson.EventTime:
		return s.ref("EventTime", &schema{Description: "An answer has a number only outside the years 0 to 9999.",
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

func (d *schemas) ofType(t reflect.Type) *schema {
	if schema := d.special(t); schema != nil {
		return schema
	}

	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Pointer:
		return d.ofType(t.Elem())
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
		return &schema{Type: "array", Items: d.ofType(t.Elem())}
	case t.Kind() == reflect.Map:
		return &schema{Type: "object", Values: d.ofType(t.Elem())}
	case t.Kind() == reflect.Struct:
		s := &schema{Type: "object", Properties: map[string]*schema{}}
		d.addFields(s, t, true)
		slices.Sort(s.Required)
		s.Required = slices.Compact(s.Required)
		return d.ref(nameOf(t.Name()), s)
	}

	d.err = errors.Join(d.err, fmt.Errorf("%v has no schema", t))
	return &schema{}
}

// addFields adds the fields of a struct, and those of the structs that it embeds.
func (d *schemas) addFields(s *schema, t reflect.Type, required bool) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch embedded := f.Anonymous && name == ""; {
		case embedded && f.Type.Kind() == reflect.Pointer:
			d.addFields(s, f.Type.Elem(), false)
		case embedded: // a member that does not answer has no figures
			d.addFields(s, f.Type, required && f.Type != reflect.TypeFor[protocol.NodeFigures]())
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			p, always := d.property(t, f, name, !strings.Contains(options, "omit"))
			s.Properties[name] = p
			if required && always {
				s.Required = append(s.Required, name)
			}
		}
	}
}

// property describes a field, and reports whether it is always there.
func (s *schemas) property(owner reflect.Type, f reflect.StructField, name string, written bool) (*schema, bool) {
	p, always := s.setting(owner, f, name)
	if p == nil {
		p = s.tagged(owner, f)
		always = written
	}

	if limits := f.Tag.Get("max"); p.Items != nil {
		items, _, _ := strings.Cut(limits, ",")
		p.MaxItems, _ = strconv.Atoi(items)
	} else if p.Type == "string" && p.Encoding == "" {
		p.MaxLength, _ = strconv.Atoi(limits)
	}

	// An answer has null for nil. A request offers no null here: generated clients would send it for every field that
	// their caller leaves out, and so reset settings.
	k := f.Type.Kind()
	if written && s.body == "" && (k == reflect.Pointer || k == reflect.Slice || k == reflect.Map) {
		p = orNull(p)
	}
	return p, always
}

// tagged describes a field by its type and its tags.
func (s *schemas) tagged(owner reflect.Type, f reflect.StructField) *schema {
	p := s.ofType(f.Type)
	if values := f.Tag.Get("enum"); values != "" {
		p = s.fieldEnum(owner, f, strings.Split(values, ","))
	} else if owner == reflect.TypeFor[Problem]() && f.Name == "Code" {
		p = s.enum("ErrorCode", namesOf(protocol.Codes()))
	}
	p.Description, p.Format = f.Tag.Get("doc"), cmp.Or(f.Tag.Get("format"), p.Format)
	return p
}

// fieldEnum names an enum after the type of its field. For a plain string it takes the struct and the field.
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
