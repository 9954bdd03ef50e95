package api

import (
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol"
)

// setting describes a field of the spec of a topic or a group by its row in the table, and reports whether it is always
// there. For the fields of other structs it returns nil.
func (s *schemas) setting(owner reflect.Type, f reflect.StructField, name string) (p *schema, always bool) {
	var v setting.Value
	switch spec := reflect.New(owner).Interface().(type) {
	case *protocol.TopicSpec:
		v, _ = setting.Topic.Find(spec, name)
		always = s.body == ""
	case *protocol.GroupSpec:
		v, _ = setting.Group.Find(spec, name)
		always = name == "topics" && s.body != http.MethodPatch // a Kafka group has no other settings
	default:
		return nil, false
	}

	p = s.ofType(f.Type)
	switch {
	case v.Type == setting.Choice:
		choices := v.Choices
		if v.Default == "" { // then it may have none
			choices = append([]string{""}, choices...)
		}
		p = s.fieldEnum(owner, f, choices)
	case v.Type == setting.Size && s.body != "":
		text := &schema{Type: "string", Description: "Such as 512MiB or 10GB."}
		p = s.ref("Size", &schema{AnyOf: []*schema{s.ref("Bytes", p), s.ref("SizeText", text)}})
	}

	if !isDuration(v) && v.Type != setting.Text {
		p.Maximum = v.Max
	}

	// Some generated clients send every default. That must not undo a setting, or add one that has no meaning.
	if s.body == http.MethodPut && v.With == "" && v.Default != "" && v.Set(v.Default) == nil {
		p.Default = v.Pointer()
		if isDuration(v) {
			p.Default = v.Default
		}
	}

	p.Description = describeSetting(v)
	return p, always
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
	addIf(v.Fixed, "It cannot change.")
	return strings.Join(sentences, " ")
}
