package page

import (
	"context"
	"net/http"
	"net/url"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// workBytes is reserved in the identity's memory budget while a page is built. That limits how many pages an identity
	// can load at once.
	workBytes    = 1 << 20
	formBytesMax = 4 * policy.DocumentBytesMax
)

// pageRequest is one request for a page.
type pageRequest struct {
	*api.Request
	ctx    context.Context // the request's context, with a time limit
	caller *session.Access
	form   url.Values // the body of a POST
	status int        // the HTTP status of the page; 0 means 200
	frame  frame
}

// frame holds the data that the layout template shows around a page.
type frame struct {
	Title, Section        string
	Cluster, Node, Leader string
	Identity              string
	ExpiresMs             int64
	Live                  string // the URL from which the script updates the page, if any
	Done                  string // what the caller's last action has done
	IsAdmin               bool
	Page                  any
}

func newPageRequest(ctx context.Context, r *api.Request, section string) *pageRequest {
	c := r.Session.Caller()
	self, leader := c.Nodes()
	return &pageRequest{Request: r, ctx: ctx, caller: c, frame: frame{Title: section, Section: section,
		Cluster: c.ClusterID(), Node: self, Leader: leader,
		Identity: string(c.Peer.Principal), ExpiresMs: c.ExpiresMs(), Done: doneMessages[r.Query("done")],
		IsAdmin: c.Preview(session.Right{Verb: policy.Admin}, "").Allow}}
}

// load returns the data of a page. A GET reserves memory for building the page, and a POST for its form.
func (req *pageRequest) load(r route) (any, error) {
	if req.Method == http.MethodPost {
		// The router could not check the form for a new topic, because the name is in the body. A caller that may manage no
		// topic at all is refused before the body is read. Any name yields that denial, so the template's name serves as one.
		if r.right == api.Filtered && !req.managesAny() {
			if fail := req.caller.For(session.Managing).Check(r.template); fail != nil {
				req.caller.CountFailure(fail)
				return nil, fail
			}
		}
		if err := req.readForm(); err != nil {
			return nil, err
		}
	} else {
		release, err := req.Session.Reserve(req.ctx, workBytes)
		if err != nil {
			return nil, err
		}
		defer release()
	}

	if err := req.checkSession(); err != nil {
		return req.loadUnavailable(r, err)
	}
	return r.load(req)
}

// loadUnavailable returns what a page can still show if the node serves no requests, as without a quorum.
func (req *pageRequest) loadUnavailable(r route, err error) (any, error) {
	switch {
	case r.template == "overview":
		return loadNodesOnly(req, err)
	case req.form == nil:
	case r.template == "draft":
		return newDraftPage(req).failed(req, err), nil
	case r.template == "newtopic", r.template == "publish", r.template == "reset":
		return req.formPage(err), nil
	}
	return nil, err
}

// checkSession fails while the caller's rights may be outdated, and waits while the caller has too many unread answers.
// Every request to the session does that anyway, but some parts of pages send none. So checkSession sends a cheap one.
func (req *pageRequest) checkSession() error {
	if err := req.Session.CheckQuorum(); err != nil {
		return err
	}
	_, err := call[*protocol.Identity](req, &protocol.WhoAmI{})
	return err
}

func (req *pageRequest) readForm() error {
	body, err := req.ReadBody(formBytesMax)
	if err != nil {
		return err
	}
	if req.form, err = url.ParseQuery(string(body)); err != nil {
		return apierror.Invalid("the form is malformed: %v", err)
	}
	return nil
}

// call sends a request through the caller's session.
func call[A protocol.Message](req *pageRequest, m protocol.Message) (A, error) {
	return mux.Call[A](req.ctx, req.Session, m)
}

// updateLive makes the page's script reload the contents periodically.
func (req *pageRequest) updateLive() { req.frame.Live = "." + req.URL.RequestURI() }

// lacks returns nil if the caller has a right, and otherwise the problem to show in place of a part of the page.
// Sending that part's request instead would write a denial into the audit log with every live update.
func (req *pageRequest) lacks(verb policy.Verb) *problem {
	return req.lacksOn(session.Right{Verb: verb}, "")
}

// managesAny reports whether a rule lets the caller manage some topic.
func (req *pageRequest) managesAny() bool {
	for _, r := range req.caller.Subject().Rights() {
		if r.Allow && r.Verb == policy.Manage {
			return true
		}
	}
	return false
}

// lacksOn is lacks for a right on a topic or group.
func (req *pageRequest) lacksOn(r session.Right, name string) *problem {
	d := req.caller.Preview(r, name)
	if d.Allow {
		return nil
	}
	return &problem{Title: "This needs the permission " + r.Verb.String(), Text: d.Reason, Denied: true, Decision: d}
}
