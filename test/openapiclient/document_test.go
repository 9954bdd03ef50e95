package openapiclient

import (
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

func load(t *testing.T) *openapi3.T {
	text, err := node.OpenAPI()
	must(t, err)
	document, err := openapi3.NewLoader().LoadFromData(text)
	must(t, err)
	return document
}

// TestDocumentIsValid also checks each example and default against its schema.
func TestDocumentIsValid(t *testing.T) { must(t, load(t).Validate(t.Context())) }

func TestEverythingHasATypeAndAName(t *testing.T) {
	document := load(t)
	for name, s := range document.Components.Schemas {
		for property, p := range s.Value.Properties {
			checkSchema(t, name+"."+property, p)
		}
	}

	for _, path := range document.Paths.Map() {
		for _, o := range path.Operations() {
			if len(o.Tags) != 1 || o.Tags[0] == "" {
				t.Errorf("%s has the tags %q, want one", o.OperationID, o.Tags)
			}
			for _, p := range o.Parameters {
				checkSchema(t, o.OperationID+"?"+p.Value.Name, p.Value.Schema)
			}
		}
	}
}

func checkSchema(t *testing.T, at string, ref *openapi3.SchemaRef) {
	switch s := ref.Value; {
	case ref.Ref == "" && (s.Properties != nil || s.Enum != nil):
		t.Errorf("%s is an object or an enum without a name", at)
	case s.AnyOf != nil:
		for _, choice := range s.AnyOf {
			checkSchema(t, at, choice)
		}
	case s.Type == nil:
		t.Errorf("%s has no type", at)
	case s.Items != nil:
		checkSchema(t, at+"[]", s.Items)
	}
}

func TestSettingsComeFromTheTable(t *testing.T) {
	schemas := load(t).Components.Schemas
	for name, rows := range map[string][]setting.Setting{
		"Topic": setting.Topic.Rows, "TopicSettings": setting.Topic.Rows, "TopicChange": setting.Topic.Rows,
		"Group": setting.Group.Rows, "NewGroup": setting.Group.Rows, "GroupChange": setting.Group.Rows,
	} {
		s, change := schemas[name].Value, strings.HasSuffix(name, "Change")
		for _, row := range rows {
			p := s.Properties[row.Name].Value
			if !strings.HasPrefix(p.Description, row.Doc) || strings.Contains(p.Description, "no limit") != row.Limit ||
				len(slices.DeleteFunc(slices.Clone(p.Enum), func(v any) bool { return v == "" })) != len(row.Choices) {
				t.Errorf("%s.%s is %q with the values %v, want %+v", name, row.Name, p.Description, p.Enum, row)
			}
			if change && (p.Default != nil || p.Type.Includes("null") || slices.Contains(s.Required, row.Name)) {
				t.Errorf("%s.%s has a default, is nullable or is required: a client would always send it", name, row.Name)
			}
		}
	}

	if got := schemas["NewGroup"].Value.Properties["ack_wait"].Value.Default; got != "30s" {
		t.Errorf("the default of ack_wait is %v, want 30s", got)
	}
}
