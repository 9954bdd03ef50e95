package webtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/node"
)

// document is what the checks need of the OpenAPI document.
type document struct {
	Paths map[string]map[string]struct {
		Responses map[string]struct {
			Content map[string]struct{ Schema *schema }
		}
	}
	Components struct{ Schemas map[string]*schema }

	routes http.ServeMux
}

var loadDocument = sync.OnceValues(func() (*document, error) {
	text, err := node.OpenAPI()
	if err != nil {
		return nil, err
	}

	d := new(document)
	err = json.Unmarshal(text, d)
	for path, operations := range d.Paths {
		for method := range operations {
			d.routes.HandleFunc(strings.ToUpper(method)+" "+path, http.NotFound)
		}
	}
	return d, err
})

// schema returns the schema of a response; nil = any bytes.
func (d *document) schema(r *http.Request, status int, media string) (*schema, error) {
	_, pattern := d.routes.Handler(r)
	method, path, found := strings.Cut(pattern, " ")
	if !found {
		return d.Components.Schemas["Problem"], nil
	}

	key := strconv.Itoa(status)
	responses := d.Paths[path][strings.ToLower(method)].Responses
	if _, listed := responses[key]; !listed && status >= http.StatusBadRequest {
		key = "default"
	}

	response, found := responses[key]
	if found && len(response.Content) == 0 && media == "" {
		return nil, nil
	}

	for _, name := range []string{media, "*/*"} {
		if content, ok := response.Content[name]; ok {
			return content.Schema, nil
		}
	}
	return nil, fmt.Errorf("status %d with content type %q is not listed", status, media)
}

// Checked wraps a transport. It fails the test if a response below /v1/ does not match the OpenAPI document.
func Checked(t testing.TB, next http.RoundTripper) http.RoundTripper {
	d, err := loadDocument()
	if err != nil {
		t.Fatal(err)
	}
	return checker{t, d, next}
}

type checker struct {
	t        testing.TB
	document *document
	next     http.RoundTripper
}

func (c checker) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := c.next.RoundTrip(r)
	if err != nil || !strings.HasPrefix(r.URL.Path, "/v1/") || r.Method == http.MethodHead {
		return answer, err
	}

	report := func(err error) {
		if err != nil {
			c.t.Errorf("%s %s does not match the OpenAPI document: %v", r.Method, r.URL.Path, err)
		}
	}

	media, _, _ := mime.ParseMediaType(answer.Header.Get("Content-Type"))
	schema, err := c.document.schema(r, answer.StatusCode, media)
	report(err)
	if schema != nil {
		answer.Body = &checkedBody{ReadCloser: answer.Body, media: media,
			check: func(text []byte) { report(c.document.validateText(schema, text)) }}
	}
	return answer, nil
}

// checkedBody checks each JSON value of a body as soon as it is complete.
type checkedBody struct {
	io.ReadCloser
	media string
	check func([]byte)
	rest  []byte
}

func (b *checkedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.rest = append(b.rest, p[:n]...)
	for b.media == "application/x-ndjson" || b.media == "text/event-stream" {
		line, rest, complete := bytes.Cut(b.rest, []byte("\n"))
		if !complete {
			break
		}
		b.rest = rest
		if data, ok := bytes.CutPrefix(line, []byte("data:")); ok || b.media == "application/x-ndjson" && len(line) > 0 {
			b.check(data)
		}
	}

	if err == io.EOF && len(b.rest) > 0 {
		b.check(b.rest)
		b.rest = nil
	}
	return n, err
}
