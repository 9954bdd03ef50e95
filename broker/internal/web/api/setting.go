package api

import (
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// setting describes a field of protocol.TopicSpec or protocol.GroupSpec from its row in the table of settings, and
// reports whether the JSON always has the field. For the fields of other structs it returns nil.
func (s *schemas) setting(owner reflect.Type, f reflect.StructField, name string) (property *schema, always bool) {
	var v setting.Value
	switch spec := reflect.New(owner).Interface().(type) {
	case *protocol.TopicSpec:
		v, _ = setting.Topic.Find(spec, name)
		always = s.bodyMethod == "" // an answer has every setting, but a request may omit any
	case *protocol.GroupSpec:
		v, _ = setting.Group.Find(spec, name)

		// Only topics is always there, because a Kafka group has no other settings. Only a PUT must send it.
		always = name == "topics" && (s.bodyMethod == "" || s.bodyMethod == http.MethodPut)
	default:
		return nil, false
	}

	property = s.ofType(f.Type)
	switch {
	case v.Type == setting.Choice:
		choices := v.Choices
		if v.Default == "" { // a choice without a default may be unset
			choices = append([]string{""}, choices...)
		}
		property = s.fieldEnum(owner, f, choices)
	case v.Type == setting.Size && s.bodyMethod != "":
		// A request may give a size as text. An answer always has a number.
		text := &schema{Type: "string", Description: "Such as 512MiB or 10GB."}
		property = s.ref("Size", &schema{AnyOf: []*schema{s.ref("Bytes", property), s.ref("SizeText", text)}})
	}

	// Durations and texts are strings in JSON, so a numeric maximum does not apply to them.
	if !isDuration(v) && v.Type != setting.Text {
		property.Maximum = v.Max
	}

	// Some generated clients send every default. In a PATCH that would undo a setting, so only a PUT has defaults. A
	// setting that is valid only together with another one has none either.
	if s.bodyMethod == http.MethodPut && v.With == "" && v.Default != "" && v.Set(v.Default) == nil {
		property.Default = v.Pointer()
		if isDuration(v) {
			property.Default = v.Default
		}
	}

	property.Description = describeSetting(v)
	return property, always
}

func isDuration(v setting.Value) bool {
	return v.Type == setting.Duration || v.Type == setting.Durations
}

func describeSetting(v setting.Value) string {
	sentences := []string{v.Doc}
	addIf := func(applies bool, sentence string) {
		if applies {
			sentences = append(sentences, sentence)
		}
	}

	addIf(v.With != "", "Only with "+v.With+".")
	addIf(v.Default != "", "Default: "+v.Default+".")
	addIf(v.Limit, "0 means no limit.")
	addIf(v.Max != 0 && isDuration(v), fmt.Sprintf("At most %v.", time.Duration(v.Max)))
	addIf(v.Fixed, "It cannot be changed.")
	return strings.Join(sentences, " ")
}
