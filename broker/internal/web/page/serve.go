package page

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

//go:embed templates static
var files embed.FS

// templates are parsed on first use, so that commands start fast.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(functions).ParseFS(files, "templates/*.html"))
})

const loadTimeout = 25 * time.Second

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// The load function of a route returns one of these types for an answer that is not HTML.
type (
	redirect string // a relative URL
	download []byte
)

// problem is an error as a page shows it.
type problem struct {
	Title, Text string
	Denied      bool
	Decision    policy.Decision
	status      int
}

func problemOf(err error) *problem {
	a := api.ProblemOf(err)
	p := &problem{Title: http.StatusText(a.Status), Text: a.Detail, status: a.Status}
	switch fail := apierror.As(err); {
	case fail == nil:
	case fail.Code() == protocol.CodeDenied:
		p.Title = "The policy denies this"
		p.Denied = true
		p.Decision = fail.Decision()
	case fail.Outcome() == protocol.OutcomeUnknown:
		p.Title = "The outcome is unknown"
	}
	return p
}

func notFound(text string) error { return apierror.New(protocol.CodeNotFound, text) }

func (r route) serve(w http.ResponseWriter, apiRequest *api.Request) error {
	setSecurityHeaders(w.Header())
	ctx, cancel := context.WithTimeout(apiRequest.Context(), loadTimeout)
	defer cancel()

	req := newPageRequest(ctx, apiRequest, r.section)
	data, err := req.load(r)
	if err != nil {
		return r.refuse(w, apiRequest, err)
	}

	switch data := data.(type) {
	case redirect:
		w.Header().Set("Location", string(data)) // http.Redirect would make it absolute
		w.WriteHeader(http.StatusSeeOther)
		return nil
	case download:
		w.Header().Set("Content-Disposition", `attachment; filename="record.bin"`)
		return req.WriteBody(w, http.StatusOK, "application/octet-stream", data)
	}

	return req.render(w, cmp.Or(req.status, http.StatusOK), r.template, data)
}

// refuse shows an error in place of the page.
func (r route) refuse(w http.ResponseWriter, apiRequest *api.Request, err error) error {
	setSecurityHeaders(w.Header())
	p := problemOf(err)
	return newPageRequest(apiRequest.Context(), apiRequest, r.section).render(w, p.status, "error", p)
}

// setSecurityHeaders adds to the headers of api.Router.
func setSecurityHeaders(h http.Header) {
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
}

func (req *pageRequest) render(w http.ResponseWriter, status int, name string, data any) error {
	var html bytes.Buffer
	req.frame.Page = data
	if err := templates().ExecuteTemplate(&html, name+".html", &req.frame); err != nil {
		return fmt.Errorf("render page: %w", err)
	}
	return req.WriteBody(w, status, "text/html; charset=utf-8", html.Bytes())
}

func serveFile(w http.ResponseWriter, r *api.Request) error {
	name := r.PathValue("file")
	content, err := files.ReadFile("static/" + name)
	if err != nil {
		return notFound("the web UI has no such file")
	}
	setSecurityHeaders(w.Header())
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(content)))
	http.ServeContent(w, r.Request, name, time.Time{}, bytes.NewReader(content))
	return nil
}
