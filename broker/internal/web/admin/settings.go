package admin

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// settingsBody is the body of a call that creates or changes a topic or a group.
type settingsBody map[string]json.RawMessage

// settingsCall is jsonBodyCall for a body with settings. The OpenAPI document shows the type of described as the body.
func settingsCall[A any](handle func(*api.Request, settingsBody) (A, error), described any, c api.Call) api.Call {
	c = jsonBodyCall(func(r *api.Request, body *settingsBody) (A, error) { return handle(r, *body) }, c)
	c.Body = api.JSON(described)
	return c
}

// take decodes a JSON member that is not a setting into v, if the body has it, and removes it from the body.
func (b settingsBody) take(name string, v any) error {
	text, ok := b[name]
	delete(b, name)
	if ok && json.Unmarshal(text, v) != nil {
		return apierror.Invalid("%s cannot be %.64s", name, text)
	}
	return nil
}

// readSettings returns the settings in a body, and their names. It skips the other fields of Info, which only describe
// the resource, so that the answer of a GET can be sent back.
func readSettings[Info, S any](body settingsBody, table *setting.Table[S]) (spec S, names []string, _ error) {
	described := reflect.VisibleFields(reflect.TypeFor[Info]())
	for _, name := range slices.Sorted(maps.Keys(body)) {
		v, err := table.Find(&spec, name)
		limit, isTotal := strings.CutSuffix(name, "_total")
		switch {
		case err == nil:
			names = append(names, name)
			err = v.SetJSON(body[name])
			if err != nil {
				return spec, nil, apierror.Invalid("%s: %.200s", name, err)
			}
		case isTotal && body[limit] == nil:
			// The answer of a GET has the total beside its setting. A total alone is an attempt to set it.
			return spec, nil, apierror.Invalid("%s only shows a total; set %s, which is per partition", name, limit)
		case !slices.ContainsFunc(described, func(f reflect.StructField) bool {
			return !f.Anonymous && codec.TagName(f) == name
		}):
			return spec, nil, apierror.Invalid("%v", err)
		}
	}

	return spec, names, nil
}
