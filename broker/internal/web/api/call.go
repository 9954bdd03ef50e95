package api

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// Media types.
const (
	MediaJSON    = "application/json"
	MediaNDJSON  = "application/x-ndjson"
	MediaEvents  = "text/event-stream"
	MediaProblem = "application/problem+json"
)

// StatusPartial is the status of a request with several items, of which some have failed. The body has each result.
const StatusPartial = http.StatusUnprocessableEntity

// Values of Call.Right that are not verbs of the policy.
const (
	Anybody  = "anybody"  // every identified client may call
	Filtered = "filtered" // the answer lists only the resources that the caller may use
)

// Call is one row of the table of calls. The routes, the OpenAPI document and the permission test are all derived from
// that table.
type Call struct {
	Name     string // the id of the operation in OpenAPI
	Method   string
	Path     string // as for http.ServeMux; only paths below /v1/ are in the OpenAPI document
	Summary  string
	Tag      string // its section in OpenAPI
	Right    string // the verb that the router demands, or Anybody, or Filtered
	Keeps    apierror.Keeps
	Quota    string  // the quota that throttles the call: "publish", "read", or "" for none
	Params   []Param // other query parameters are refused
	Body     Content
	Answer   Content
	Partial  Content // the response with StatusPartial, if the call has one
	Status   int     // the HTTP status of a success; 0 means 200
	NoQuorum bool    // the call is served even while the node has no quorum
	Example  Example

	// Handle serves the call. Its error becomes a Problem, or aborts a response that has begun.
	Handle func(w http.ResponseWriter, r *Request) error

	// Refuse answers in place of Handle if the caller lacks the right or is over its quota. If Refuse is nil, the router
	// answers with a Problem.
	Refuse func(w http.ResponseWriter, r *Request, err error) error
}

// Needs converts the field Right to the right that the session checks. The zero right needs no check. Needs panics if
// Right is misspelt.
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
	case "describe or consume or manage or admin":
		return session.CheckingGroup
	case "manage":
		// The verbs manage and describe apply to topics and to groups. The URL shows which of them the call is about.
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

	// Every other right is a single verb of the policy. That includes manage on a topic.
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

// Param is a parameter of a call. A string parameter in the path needs no Param.
type Param struct {
	Name     string
	In       string // "header", "path" or "query", which is the default
	Type     any    // any value of the parameter's type, such as Integer; nil means a string
	Required bool   // only for the OpenAPI document; the handler must check it
	NotEmpty bool   // an empty value is refused, because leaving the parameter out makes the call do more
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
	Path        string // includes the query; the default is the call's path with these names filled in
	ContentType string // the default is MediaJSON
	Body        string
}

// Content maps each media type to a value whose Go type describes the content, or to nil for arbitrary bytes. For
// NDJSON the type describes one line, and for an event stream the data of one event. The struct tags `doc`, `enum`,
// `format` and `max` describe a field further.
type Content map[string]any

// JSON is the Content of one JSON value of the type of v.
func JSON(v any) Content { return Content{MediaJSON: v} }

// OneOf describes, in a Content, a value that has the type of any of values. name is the name of its schema.
func OneOf(name string, values ...any) any { return oneOf{name, values} }

type oneOf struct {
	name   string
	values []any
}
