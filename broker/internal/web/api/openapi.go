package api

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const documentPath = "/v1/openapi.json"

type object = map[string]any

// WithDocument adds the call that serves the OpenAPI document of a table.
func WithDocument(calls []Call) []Call {
	document := sync.OnceValues(func() ([]byte, error) { return Document(calls) })
	calls = append(slices.Clip(calls), Call{Name: "getOpenAPI", Method: "GET", Path: documentPath, Right: Anybody,
		Summary: "Get this document", Answer: JSON(object{}), NoQuorum: true,
		Handle: func(w http.ResponseWriter, _ *Request) error {
			text, err := document()
			if err == nil {
				w.Header().Set("Content-Type", MediaJSON)
				_, err = w.Write(text)
			}
			return err
		}})
	return calls
}

// Document returns the OpenAPI 3.1 document of a table.
func Document(calls []Call) ([]byte, error) {
	paths := map[string]object{}
	for _, c := range calls {
		if c.isPage() {
			continue
		}
		if paths[c.Path] == nil {
			paths[c.Path] = object{}
		}
		paths[c.Path][strings.ToLower(c.Method)] = c.operation()
	}
	return json.Marshal(object{
		"openapi": "3.1.0",
		"info": object{"title": "Waxwing", "version": "1", "description": "The client certificate is the account. " +
			"The schema of NDJSON describes one line, and that of an event stream the data of one event."},
		"security": []object{{"certificate": []string{}}},
		"paths":    paths,
		"components": object{
			"securitySchemes": object{"certificate": object{"type": "mutualTLS"}},
			"schemas":         object{"Problem": schemaOf(Problem{})},
		},
	})
}

func (c *Call) operation() object {
	problem := object{MediaProblem: object{"schema": Schema{Ref: "#/components/schemas/Problem"}}}
	o := object{"operationId": c.Name, "summary": c.Summary, "x-right": c.Right, "parameters": c.parameters(),
		"responses": object{
			strconv.Itoa(c.status()): object{"description": "Done.", "content": c.Answer.describe()},
			"default":                object{"description": "An error.", "content": problem},
		}}
	if c.Body != nil {
		content := c.Body.describe()
		if media := content[MediaJSON]; media != nil && json.Valid([]byte(c.Example.Body)) {
			media["example"] = json.RawMessage(c.Example.Body)
		}
		o["requestBody"] = object{"content": content}
	}
	return o
}

func (c *Call) parameters() []object {
	list := []object{}
	for segment := range strings.SplitSeq(c.Path, "/") {
		if name := strings.Trim(segment, "{}"); name != segment {
			list = append(list, object{"name": name, "in": "path", "required": true, "schema": schemaOf("")})
		}
	}
	for _, p := range c.Params {
		list = append(list, object{"name": p.Name, "in": p.in(), "description": p.Doc, "schema": schemaOf("")})
	}
	return list
}

func (c Content) describe() map[string]object {
	content := map[string]object{}
	for media, v := range c {
		content[media] = object{}
		if v != nil {
			content[media]["schema"] = schemaOf(v)
		}
	}
	return content
}
