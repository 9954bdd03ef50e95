package webtest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// schema is the part of JSON Schema that the document uses.
type schema struct {
	Ref        string `json:"$ref"`
	Type       types
	Enum       []any
	Minimum    *float64
	Properties map[string]*schema
	Required   []string
	Values     *schema `json:"additionalProperties"`
	Items      *schema
	AnyOf      []*schema
}

// types is one type or a list of them.
type types []string

func (t *types) UnmarshalJSON(text []byte) error {
	if text[0] != '[' {
		text = fmt.Appendf(nil, "[%s]", text)
	}
	return json.Unmarshal(text, (*[]string)(t))
}

func (d *document) validateText(s *schema, text []byte) error {
	var v any
	err := json.Unmarshal(text, &v)
	if err == nil {
		err = d.validate(s, v, "$")
	}
	if err != nil {
		return fmt.Errorf("%w in %.500s", err, text)
	}
	return nil
}

// validate checks a decoded JSON value. It is stricter than JSON Schema: every field must be documented.
func (d *document) validate(s *schema, v any, at string) error {
	switch kind := typeOf(v); {
	case s.Ref != "":
		return d.validate(d.Components.Schemas[strings.TrimPrefix(s.Ref, "#/components/schemas/")], v, at)
	case s.AnyOf != nil:
		return d.validateAny(s.AnyOf, v, at)
	case s.Type == nil:
		return nil
	case !slices.Contains(s.Type, kind) && (kind != "integer" || s.Type[0] != "number"):
		return fmt.Errorf("%s is %s, not %s", at, kind, s.Type)
	case s.Enum != nil && !slices.Contains(s.Enum, v):
		return fmt.Errorf("%s is %v, not one of %v", at, v, s.Enum)
	}

	var errs []error
	switch v := v.(type) {
	case float64:
		if s.Minimum != nil && v < *s.Minimum {
			return fmt.Errorf("%s is %v, less than %v", at, v, *s.Minimum)
		}
	case []any:
		for _, item := range v {
			errs = append(errs, d.validate(s.Items, item, at+"[]"))
		}
	case map[string]any:
		for _, name := range s.Required {
			if _, ok := v[name]; !ok {
				return fmt.Errorf("%s.%s is missing", at, name)
			}
		}
		for name, value := range v {
			field := cmp.Or(s.Properties[name], s.Values)
			if field == nil {
				return fmt.Errorf("%s.%s is not documented", at, name)
			}
			errs = append(errs, d.validate(field, value, at+"."+name))
		}
	}

	return errors.Join(errs...)
}

func (d *document) validateAny(choices []*schema, v any, at string) error {
	var errs []error
	for _, s := range choices {
		err := d.validate(s, v, at)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func typeOf(v any) string {
	switch v := v.(type) {
	case bool:
		return "boolean"
	case string:
		return "string"
	case []any:
		return "array"
	case map[string]any:
		return "object"
	case float64:
		if v == math.Trunc(v) {
			return "integer"
		}
		return "number"
	}
	return "null"
}
