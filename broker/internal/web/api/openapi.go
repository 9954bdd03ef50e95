package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
)

const documentPath = "/v1/openapi.json"

type object = map[string]any

// document is an OpenAPI document.
type document object

// WithDocument adds the call that serves the OpenAPI document of a table.
func WithDocument(calls []Call) []Call {
	// The document is built on first use. By then calls includes the call below, so the document lists itself.
	encode := sync.OnceValues(func() ([]byte, error) { return Document(calls) })
	calls = append(slices.Clip(calls), Call{Name: "getOpenAPI", Method: "GET", Keeps: apierror.KeepsMemory,
		Path: documentPath, Right: Anybody,
		Summary: "Get this document", Tag: "openapi", Answer: JSON(document{}), NoQuorum: true,
		Handle: func(w http.ResponseWriter, _ *Request) error {
			text, err := encode()
			if err == nil {
				w.Header().Set("Content-Type", MediaJSON)
				_, err = w.Write(text)
			}
			return err
		}})

	return calls
}

// Document returns the OpenAPI 3.1 document of a table of calls. It leaves out the web pages.
func Document(calls []Call) ([]byte, error) {
	// Describing the operations collects the named schemas, and any errors, in components.
	components := &schemas{named: map[string]*schema{}}
	paths := map[string]object{}
	tags := []object{}
	for _, c := range calls {
		if c.isPage() {
			continue
		}
		if paths[c.Path] == nil {
			paths[c.Path] = object{}
		}

		paths[c.Path][strings.ToLower(c.Method)] = c.operation(components)
		if !slices.ContainsFunc(tags, func(tag object) bool { return tag["name"] == c.Tag }) {
			tags = append(tags, object{"name": c.Tag})
		}
	}

	if components.err != nil {
		return nil, fmt.Errorf("describe the calls: %w", components.err)
	}

	return json.Marshal(document{
		"openapi": "3.1.0",
		"info": object{"title": "Waxwing", "version": "1", "description": "Clients authenticate with mutual TLS (mTLS): " +
			"the client certificate is the account. An NDJSON schema describes one line, and an event stream schema " +
			"describes the data of one event."},
		"security": []object{{"certificate": []string{}}},
		"tags":     tags,
		"paths":    paths,
		"components": object{
			"securitySchemes": object{"certificate": object{"type": "mutualTLS"}},
			"schemas":         components.named,
		},
	})
}

// operation returns the OpenAPI operation object of the call.
func (c *Call) operation(components *schemas) object {
	problem := Content{MediaProblem: Problem{}}.describe(components)
	responses := object{
		strconv.Itoa(c.status()): object{"description": "Done.", "content": c.Answer.describe(components)},
		"default":                object{"description": "An error.", "content": problem},
	}
	if c.Partial != nil {
		responses[strconv.Itoa(StatusPartial)] = object{"content": c.Partial.describe(components),
			"description": "Some items failed. The body contains the result of each item."}
	}

	o := object{"operationId": c.Name, "summary": c.Summary, "tags": []string{c.Tag}, "x-right": c.Right,
		"parameters": c.parameters(components), "responses": responses}

	if c.Body != nil {
		components.bodyMethod = c.Method
		content := c.Body.describe(components)
		components.bodyMethod = ""
		if media := content[MediaJSON]; media != nil && json.Valid([]byte(c.Example.Body)) {
			media["example"] = json.RawMessage(c.Example.Body)
		}
		o["requestBody"] = object{"content": content}
	}

	return o
}

// parameters describes the call's Params, and the placeholders in its path that have no Param.
func (c *Call) parameters(components *schemas) []object {
	list := []object{}
	for segment := range strings.SplitSeq(c.Path, "/") {
		name := strings.Trim(segment, "{}")
		if name != segment && !slices.ContainsFunc(c.Params, func(p Param) bool { return p.Name == name }) {
			list = append(list, object{"name": name, "in": "path", "required": true, "schema": components.of("")})
		}
	}

	for _, p := range c.Params {
		if p.Type == nil {
			p.Type = ""
		}
		list = append(list, object{"name": p.Name, "in": p.in(), "required": p.Required, "description": p.Doc,
			"schema": components.of(p.Type)})
	}
	return list
}

func (c Content) describe(components *schemas) map[string]object {
	content := map[string]object{}
	for media, v := range c {
		content[media] = object{}
		if v != nil {
			content[media]["schema"] = components.of(v)
		}
	}
	return content
}
