package web_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// fixedAnswer is a transport, and a test that notes failures.
type fixedAnswer struct {
	testing.TB
	status      int
	media, body string
	failed      bool
}

func (f *fixedAnswer) Errorf(string, ...any) { f.failed = true }

func (f *fixedAnswer) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: f.status, Header: http.Header{"Content-Type": {f.media}},
		Body: io.NopCloser(strings.NewReader(f.body))}, nil
}

func TestCheckedReportsDifferences(t *testing.T) {
	for _, c := range []struct {
		path        string
		status      int
		media, body string
		valid       bool
	}{
		{"", 200, "application/json", `{"items":[]}`, true},
		{"", 201, "application/json", `{"items":[]}`, false},
		{"", 200, "text/plain", `{"items":[]}`, false},
		{"", 200, "application/json", `{"items":[],"next":1}`, false},
		{"", 200, "application/json", `{"items":[],"other":1}`, false},
		{"", 200, "application/json", `{"items":[{}]}`, false},
		{"", 403, "application/problem+json", `{}`, false},
		{"/a/records", 200, "application/x-ndjson", "{\"event\":\"end\"}\n", true},
		{"/a/records", 200, "application/x-ndjson", "{\"event\":\"other\"}\n", false},
		{"/a/records", 200, "application/x-ndjson", "{\"event\":\"gap\",\"partition\":0}\n", true},
		{"/a/records", 200, "application/x-ndjson", "{\"event\":\"gap\",\"partition\":-1}\n", false},
		{"/a/records", 200, "application/x-ndjson", "{}\n", false},
		{"/a/records", 200, "text/event-stream", "data: {}\n\n", false},
	} {
		f := &fixedAnswer{TB: t, status: c.status, media: c.media, body: c.body}
		answer, _ := webtest.Checked(f, f).RoundTrip(httptest.NewRequest("GET", "/v1/topics"+c.path, nil))
		io.Copy(io.Discard, answer.Body)
		if f.failed == c.valid {
			t.Errorf("%+v: failed = %v", c, f.failed)
		}
	}
}
