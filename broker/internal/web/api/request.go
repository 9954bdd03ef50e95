package api

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Request is a request with the session of its connection. Its context also ends with the session.
type Request struct {
	*http.Request
	Session *mux.Session
	Caller  *session.Access // checks the right of the call

	call     *Call
	query    url.Values
	encoding coding
	release  func() // ends the memory reservation of the body; nil if there is none
}

// authorize checks the right of the call on the topic or group that the request names. If the path names both, the
// right is checked on the topic.
func (r *Request) authorize() error {
	right := r.call.Needs()
	r.Caller = r.Session.Caller().For(right)
	if right.Verb == 0 {
		return nil
	}

	name := cmp.Or(r.PathValue("topic"), r.PathValue("group"), r.Query("topic"), r.Query("group"), r.Query("name"))

	// Reads are linearizable, and the right may come from a policy that this node has not applied yet. So catch up before
	// denying a read.
	if r.Method == http.MethodGet && !r.Caller.Preview(right, name).Allow && r.Session.CheckQuorum() == nil {
		r.Caller.After(protocol.AfterLinearizable)
	}

	if fail := r.Caller.Check(name); fail != nil {
		r.Caller.CountFailure(fail)
		return fail
	}
	return nil
}

// quotaWaitMax is the longest wait for a quota that a new call accepts. If the wait would be longer, the call is
// refused. A call that has begun is only slowed down.
const quotaWaitMax = time.Second

// checkQuota refuses a call that is over its quota before the body is read. Retry-After says when to repeat it.
func (r *Request) checkQuota(w http.ResponseWriter) error {
	wait, fail := r.Caller.CheckQuota(r.call.Quota, quotaWaitMax)
	if fail == nil {
		return nil
	}
	w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	return fail
}

// parseQuery refuses unknown parameters, so that a misspelt one cannot change what a call does.
func (r *Request) parseQuery() (err error) {
	if r.query, err = url.ParseQuery(r.URL.RawQuery); err != nil {
		return apierror.Invalid("the query is malformed: %v", err)
	}
	if len(r.query) == 0 {
		return nil
	}

	var known []string
	for _, p := range r.call.Params {
		if p.in() == "query" {
			known = append(known, p.Name)
		}
		if p.NotEmpty && r.query.Has(p.Name) && r.Query(p.Name) == "" {
			return apierror.Invalid("the parameter %s is empty; give it a value, or omit it", p.Name)
		}
	}

	for name := range r.query {
		if !slices.Contains(known, name) {
			return apierror.Invalid("unknown parameter %.64q; this call takes %s", name,
				cmp.Or(strings.Join(known, ", "), "none"))
		}
	}
	return nil
}

// Query returns a query parameter, or "".
func (r *Request) Query(name string) string { return r.query.Get(name) }

// Int returns a query parameter that is a whole number from least to most, or fallback if the query lacks it.
func (r *Request) Int(name string, fallback, least, most int) (int, error) {
	if r.Query(name) == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(r.Query(name))
	if err != nil || n < least || n > most {
		return 0, apierror.Invalid("%s must be a number from %d to %d, not %.64q", name, least, most, r.Query(name))
	}
	return n, nil
}

// Duration returns a query parameter such as 500ms or 30s, or fallback if the query lacks it.
func (r *Request) Duration(name string, fallback, most time.Duration) (time.Duration, error) {
	if r.Query(name) == "" {
		return fallback, nil
	}
	d, err := units.ParseDuration(r.Query(name))
	if err != nil || d < 0 || d > most {
		return 0, apierror.Invalid("%s must be a duration from 0s to %v, not %.64q", name, most, r.Query(name))
	}
	return d, nil
}

// Bool returns a query parameter that is true or false. A name without a value is true.
func (r *Request) Bool(name string) (bool, error) {
	if r.Query(name) == "" {
		return r.query.Has(name), nil
	}
	b, err := strconv.ParseBool(r.Query(name))
	if err != nil {
		return false, apierror.Invalid("%s must be true or false, not %.64q", name, r.Query(name))
	}
	return b, nil
}

// WriteJSON answers with v; see WriteBody.
func (r *Request) WriteJSON(w http.ResponseWriter, v any) error {
	return r.WriteJSONStatus(w, r.call.status(), v)
}

// WriteJSONStatus is WriteJSON with another status than that of a success.
func (r *Request) WriteJSONStatus(w http.ResponseWriter, status int, v any) error {
	var text bytes.Buffer
	if err := encodeJSON(&text, v); err != nil {
		return fmt.Errorf("encode the response to %s: %w", r.call.Name, err)
	}
	return r.WriteBody(w, status, MediaJSON, text.Bytes())
}

// WriteBody answers with a whole body. The bytes count against the identity until the client has read them.
func (r *Request) WriteBody(w http.ResponseWriter, status int, contentType string, body []byte) error {
	defer r.Session.CountUnsent(len(body))()
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	_, err := w.Write(body)
	return err
}
