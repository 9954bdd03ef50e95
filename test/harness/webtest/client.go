// Package webtest has HTTPS clients for tests. They check every response against the OpenAPI document.
//
// This package is not part of the stable API, and may change in any release.
package webtest

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// Client calls the API of one node.
type Client struct {
	URL       string
	HTTP      *http.Client    // fails the test if a response does not match the OpenAPI document
	Transport *http.Transport // checks nothing

	t testing.TB
}

// Dial returns an HTTP/2 client of a node for spiffe://test.example/client/NAME.
func Dial(t testing.TB, n *brokertest.Node, name string) *Client {
	h := DialHTTP1(t, n, name)
	h.Transport.ForceAttemptHTTP2 = true
	return h
}

// DialHTTP1 is Dial with HTTP/1.1, and without ALPN.
func DialHTTP1(t testing.TB, n *brokertest.Node, name string) *Client {
	return DialWith(t, n, n.PKI.Client(name))
}

// DialWith is DialHTTP1 with any certificate.
func DialWith(t testing.TB, n *brokertest.Node, cert *ca.Issued) *Client {
	transport := &http.Transport{DialContext: n.Cluster.DialContext, MaxIdleConnsPerHost: 64,
		TLSClientConfig: n.PKI.ClientConfig(cert)}
	t.Cleanup(transport.CloseIdleConnections)
	return &Client{URL: "https://" + n.HTTPSAddr(), Transport: transport,
		HTTP: &http.Client{Transport: Checked(t, transport)}, t: t}
}

// For returns the same client for a subtest.
func (c Client) For(t testing.TB) *Client {
	c.t = t
	return &c
}

// Open sends a request and returns the response before its body is read. headers are names and values in turn.
func (c *Client) Open(method, path, body string, headers ...string) *http.Response {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.URL+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}

	for pair := range slices.Chunk(headers, 2) {
		r.Header.Add(pair[0], pair[1])
	}

	answer, err := c.HTTP.Do(r)
	if err != nil {
		c.t.Fatal(err)
	}

	c.t.Cleanup(func() { answer.Body.Close() })
	return answer
}

// Do is Open, and reads the whole response.
func (c *Client) Do(method, path, body string, headers ...string) Response {
	c.t.Helper()
	answer := c.Open(method, path, body, headers...)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		c.t.Fatalf("%s %s: %v after %.500q", method, path, err, text)
	}
	return Response{Status: answer.StatusCode, Header: answer.Header, Body: string(text), t: c.t,
		call: method + " " + path}
}

// Response is a complete response.
type Response struct {
	Status int
	Header http.Header
	Body   string

	t    testing.TB
	call string
}

// Want ends the test unless the response has this status, and its body contains all these texts.
func (r Response) Want(status int, texts ...string) Response {
	r.t.Helper()
	if r.Status != status || slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(r.Body, s) }) {
		r.t.Fatalf("%.200s: %d %.2000s, want %d %s", r.call, r.Status, r.Body, status, texts)
	}
	return r
}

// Decode decodes the body, which is JSON.
func (r Response) Decode(v any) {
	r.t.Helper()
	if err := json.Unmarshal([]byte(r.Body), v); err != nil {
		r.t.Fatalf("%s: %v in %.2000s", r.call, err, r.Body)
	}
}

// Problem is the body of an error.
type Problem struct {
	Title, Detail, Code, Outcome, Rule string
	Status, Line                       int
	Retryable                          bool
	PolicyVersion                      uint64 `json:"policy_version"`
}

// Problem decodes the body of an error.
func (r Response) Problem() (p Problem) {
	r.t.Helper()
	r.Decode(&p)
	return p
}
