package api

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/policy"
)

// Media types.
const (
	MediaJSON    = "application/json"
	MediaNDJSON  = "application/x-ndjson"
	MediaEvents  = "text/event-stream"
	MediaProblem = "application/problem+json"
)

// Values of Call.Right that are no verbs.
const (
	Anybody  = "anybody"  // every identified client may call
	Filtered = "filtered" // the answer has only what the caller may use
)

// Call is one row of the table of calls. The table gives the routes, the OpenAPI document and the permission test.
type Call struct {
	Name     string // the id of the operation in OpenAPI
	Method   string
	Path     string // as for http.ServeMux; only paths below /v1/ are in the OpenAPI document
	Summary  string
	Tag      string // its section in OpenAPI
	Right    string // the verb that the router demands, or Anybody, or Filtered
	Keeps    apierror.Keeps
	Quota    string  // the quota that slows the call down, "publish" or "read"; "" = none
	Params   []Param // other query parameters are refused
	Body     Content
	Answer   Content
	Status   int  // of a success; 0 = 200
	NoQuorum bool // a node without a quorum answers, too
	Example  Example

	// Handle serves the call. Its error becomes a Problem, or aborts a response that has begun.
	Handle func(w http.ResponseWriter, r *Request) error
	// Refuse answers in place of Handle if the caller lacks the right; nil = a Problem does.
	Refuse func(w http.ResponseWriter, r *Request, err error) error
}

// Needs returns the right of the call. It panics if Right is misspelt.
func (c *Call) Needs() session.Right {
	switch c.Right {
	case Anybody, Filtered:
		return session.Right{}
	case "subscribe":
		return session.Subscribing
	case "consume":
		return session.Consuming
	case "admin or issue":
		return session.Overseeing
	case "manage":
		isGroup := func(p Param) bool { return p.Name == "group" }
		if strings.Contains(c.Path, "/group") || slices.ContainsFunc(c.Params, isGroup) {
			return session.ManagingGroup
		}
	case "describe":
		if strings.Contains(c.Path, "/group") {
			return session.DescribingGroup
		}
		return session.Describing
	}

	verb, err := policy.ParseVerb(c.Right)
	if err != nil {
		panic("call " + c.Name + ": " + err.Error())
	}
	return session.Right{Verb: verb}
}

// Tagged gives calls a tag, and returns them.
func Tagged(tag string, calls []Call) []Call {
	for i := range calls {
		calls[i].Tag = tag
	}
	return calls
}

func (c *Call) status() int { return cmp.Or(c.Status, http.StatusOK) }

func (c *Call) isPage() bool { return !strings.HasPrefix(c.Path, "/v1/") }

// Param is a parameter. One in the path needs no Param if it is a string.
type Param struct {
	Name     string
	In       string // "header", "path" or "query"; "" = "query"
	Type     any    // a value of its type, such as Integer; nil = a string
	Required bool   // only for the document; the handler checks it
	Doc      string
}

// Values of Param.Type.
const (
	Boolean  = false
	Integer  = uint64(0)
	Duration = time.Duration(0)
)

func (p Param) in() string { return cmp.Or(p.In, "query") }

// Example is a valid request to a broker with the topic "orders" and the group "billing".
type Example struct {
	Path        string // with the query; "" = the call's path, with these names in it
	ContentType string // "" = MediaJSON
	Body        string
}

// Content maps media types to values whose Go types describe the content; nil = any bytes. For NDJSON it is the type
// of a line, and for an event stream that of the data. The tags `doc`, `enum`, `format` and `max` describe a
// field.
type Content map[string]any

// JSON is the Content of one JSON value of the type of v.
func JSON(v any) Content { return Content{MediaJSON: v} }

// OneOf stands in a Content for a value of any of these types. The name is that of its schema.
func OneOf(name string, values ...any) any { return oneOf{name, values} }

type oneOf struct {
	name   string
	values []any
}
