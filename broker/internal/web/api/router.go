package api

import (
	"errors"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Router serves a table of calls.
type Router struct {
	routes  *http.ServeMux
	origins *http.CrossOriginProtection
	session func(*http.Request) (*mux.Session, error)
}

// NewRouter builds the routes. sessionOf returns the session of a request's connection, or why it has none.
func NewRouter(calls []Call, sessionOf func(*http.Request) (*mux.Session, error)) *Router {
	rt := &Router{routes: http.NewServeMux(), origins: http.NewCrossOriginProtection(), session: sessionOf}
	for _, c := range calls {
		rt.routes.HandleFunc(c.Method+" "+c.Path, func(w http.ResponseWriter, r *http.Request) { rt.serve(&c, w, r) })
	}
	rt.routes.HandleFunc("/", rt.noRoute)
	return rt
}

// HandleFunc adds a route that needs no session.
func (rt *Router) HandleFunc(pattern string, h http.HandlerFunc) { rt.routes.Handle(pattern, h) }

// ServeHTTP serves a request. The headers keep browsers from storing an answer, running it, or embedding it elsewhere.
func (rt *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
	rt.routes.ServeHTTP(w, r)
}

// serve runs one call. It admits the request, checks the right and the quota, runs the handler, and turns an error into
// a response. If the response has begun already, an error aborts it instead.
func (rt *Router) serve(c *Call, w http.ResponseWriter, hr *http.Request) {
	r := &Request{Request: hr, call: c}
	if err := rt.admit(r); err != nil {
		p := ProblemOf(err)
		p.Outcome = protocol.OutcomeRejected.String() // no handler has run, so nothing has taken effect
		if errors.Is(err, errEncoding) {
			w.Header().Set("Accept-Encoding", "gzip, zstd")
			p.Status, p.Title = http.StatusUnsupportedMediaType, http.StatusText(http.StatusUnsupportedMediaType)
		}
		p.write(w, hr)
		return
	}
	defer r.releaseBody()

	out := &response{ResponseWriter: w}
	err := r.authorize()
	if err == nil && c.Quota != "" {
		err = r.checkQuota(w)
	}

	if err == nil {
		err = c.Handle(out, r)
	} else if c.Refuse != nil {
		err = c.Refuse(out, r, err)
	}

	switch {
	case err == nil:
	case out.begun:
		// The status has been sent. Only an abort keeps the client from taking the response for complete.
		panic(http.ErrAbortHandler)
	case apierror.As(err) == nil && hr.Context().Err() != nil:
		// The request was cancelled, which is no internal error, and nobody would read an answer.
		panic(http.ErrAbortHandler)
	default:
		ProblemOf(r.Session.Caller().RequestError(err)).write(w, hr)
	}
}

// admit fills in the session, encoding and query of a request, or returns why its handler must not run.
func (rt *Router) admit(r *Request) (err error) {
	if r.Session, err = rt.session(r.Request); err != nil {
		return err
	}

	caller := r.Session.Caller()
	caller.Input.AwaitTurn(r.Context()) // delays a caller whose earlier requests have failed
	if rt.refusesOrigin(r) {
		caller.Audit("denied", "resource", r.call.Name, "decision", "deny", "reason", errCrossOrigin.Text())
		return errCrossOrigin
	}
	if err := r.Session.CheckQuorum(); err != nil && !r.call.NoQuorum {
		return err
	}

	var known bool
	if r.encoding, known = encodingOf(r.Header); !known {
		return errEncoding
	}
	return r.parseQuery()
}

// Refusal answers every request with an error.
func Refusal(err error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { ProblemOf(err).write(w, r) })
}

// noRoute answers 404, or 405 if the path has other methods.
func (rt *Router) noRoute(w http.ResponseWriter, r *http.Request) {
	p := ProblemOf(apierror.New(protocol.CodeNotFound, "there is no such call; GET "+documentPath+" lists the calls"))
	for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
		if _, pattern := rt.routes.Handler(&http.Request{Method: method, URL: r.URL}); pattern != "/" {
			w.Header().Add("Allow", method)
			p.Status, p.Title = http.StatusMethodNotAllowed, http.StatusText(http.StatusMethodNotAllowed)
		}
	}
	p.write(w, r)
}

// response notes whether a handler has begun to answer.
type response struct {
	http.ResponseWriter
	begun bool
}

func (r *response) WriteHeader(status int) {
	r.begun = true
	r.ResponseWriter.WriteHeader(status)
}

func (r *response) Write(p []byte) (int, error) {
	r.begun = true
	return r.ResponseWriter.Write(p)
}

func (r *response) FlushError() error {
	r.begun = true
	return http.NewResponseController(r.ResponseWriter).Flush()
}

func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }
