package page

import (
	"context"
	"net/http"
	"net/url"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// workBytes of the identity's budget are reserved while a page is built, which bounds its pages in progress.
	workBytes    = 1 << 20
	formBytesMax = 4 * policy.DocumentBytesMax
)

// visit is one request for a page.
type visit struct {
	*api.Request
	ctx    context.Context // of the request, with a time limit
	caller *session.Access
	form   url.Values // the body of a POST
	status int        // of a page; 0 = 200
	frame  frame
}

// frame is what the layout shows around a page.
type frame struct {
	Title, Section        string
	Cluster, Node, Leader string
	Identity              string
	ExpiresMs             int64
	Live                  string // the URL from which the script updates the page; "" = none
	Page                  any
}

func newVisit(ctx context.Context, r *api.Request, section string) *visit {
	c := r.Session.Caller()
	self, leader := c.Nodes()
	return &visit{Request: r, ctx: ctx, caller: c, frame: frame{Title: section, Section: section,
		Cluster: c.ClusterID(), Node: self, Leader: leader,
		Identity: string(c.Peer.Principal), ExpiresMs: c.ExpiresMs()}}
}

// load returns the data of a page.
func (v *visit) load(r route) (any, error) {
	if v.Method == http.MethodPost {
		// The router could not check this form, whose body names the topic. Without any such right, each name is denied.
		if r.right == api.Filtered && !v.managesAny() {
			if fail := v.caller.For(session.Managing).Check(r.template); fail != nil {
				v.caller.CountFailure(fail)
				return nil, fail
			}
		}
		if err := v.readForm(); err != nil {
			return nil, err
		}
	} else {
		release, err := v.Session.Reserve(v.ctx, workBytes)
		if err != nil {
			return nil, err
		}
		defer release()
	}

	if err := v.checkSession(); err != nil {
		if r.template == "overview" {
			return loadNodesOnly(v, err)
		}
		return nil, err
	}
	return r.load(v)
}

// checkSession fails while the caller's rights may be outdated, and waits while it has too much left to read. It is for
// the parts of pages that send no request of their own.
func (v *visit) checkSession() error {
	if err := v.Session.CheckQuorum(); err != nil {
		return err
	}
	_, err := call[*protocol.Identity](v, &protocol.WhoAmI{})
	return err
}

func (v *visit) readForm() error {
	body, err := v.ReadBody(formBytesMax)
	if err != nil {
		return err
	}
	if v.form, err = url.ParseQuery(string(body)); err != nil {
		return apierror.Invalid("the form is malformed: %v", err)
	}
	return nil
}

// call sends a request through the caller's session.
func call[A protocol.Message](v *visit, m protocol.Message) (A, error) {
	return mux.Call[A](v.ctx, v.Session, m)
}

// updateLive makes the script load this page again and again.
func (v *visit) updateLive() { v.frame.Live = "." + v.URL.RequestURI() }

// lacks explains why a part of a page is left out, or returns nil. Sending the part's request instead would write a
// denial into the audit log with every live update.
func (v *visit) lacks(verb policy.Verb) *problem { return v.lacksOn(session.Right{Verb: verb}, "") }

// managesAny reports whether a rule lets the caller manage some topic.
func (v *visit) managesAny() bool {
	for _, r := range v.caller.Subject().Rights() {
		if r.Allow && r.Verb == policy.Manage {
			return true
		}
	}
	return false
}

// lacksOn is lacks for a right on a topic or group.
func (v *visit) lacksOn(r session.Right, name string) *problem {
	d := v.caller.Preview(r, name)
	if d.Allow {
		return nil
	}
	return &problem{Title: "This needs the right " + r.Verb.String(), Text: d.Reason, Denied: true, Decision: d}
}
