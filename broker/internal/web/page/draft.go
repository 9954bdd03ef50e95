package page

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// draftPage is a changed copy of the policy. It lives only in the browser's form.
type draftPage struct {
	Document string
	Version  uint64 // the version of the policy that the draft replaces
	Checked  string // hash of the document if it has passed the check, else ""
	Errors   policy.Errors
	Warnings []policy.Error
	Problem  *problem  // why the draft was not applied
	Question *question // nil if the document does not compile, or was not checked yet

	Changes []string // see policy.Changes
}

func newDraft(req *pageRequest) (any, error) {
	current, _, err := currentPolicy(req)
	if err != nil {
		return nil, err
	}
	return &draftPage{Document: current.Document, Version: current.Version}, nil
}

// newDraftPage returns the page with what the form has sent.
func newDraftPage(req *pageRequest) *draftPage {
	version, _ := strconv.ParseUint(req.form.Get("version"), 10, 64) // The check refuses a wrong version.
	return &draftPage{Document: req.text("document"), Version: version}
}

// failed shows an error beside the document, so that the caller's text is not lost.
func (p *draftPage) failed(req *pageRequest, err error) *draftPage {
	p.Problem = problemOf(err)
	req.status = p.Problem.status
	return p
}

// submitDraft checks a document. It applies one only if the caller has seen the check of exactly this text.
func submitDraft(req *pageRequest) (any, error) {
	const applied = redirect("policy?done=applied")
	p := newDraftPage(req)
	inForce, current, err := currentPolicy(req)
	if err != nil {
		return p.failed(req, err), nil
	}

	// A form that is sent again finds its own change.
	if req.form.Get("apply") != "" && inForce.Version == p.Version+1 && inForce.Document == p.Document {
		return applied, nil
	}

	p.check(req, current)
	switch confirmed := req.form.Get("apply"); {
	case confirmed == "" || p.Checked == "": // the caller only wants the check, or the check has failed
	case confirmed != p.Checked:
		p.Problem = &problem{Title: "Not applied", Text: "You changed the document after the check. Review it again."}
	default:
		_, err := call[*protocol.Policy](req, &protocol.PolicyApply{Expect: p.Version, Document: []byte(p.Document)})
		if err == nil {
			return applied, nil
		}
		p.Problem = problemOf(err)
	}

	return p, nil
}

// check fills the page with the draft's errors: a version conflict, compile errors, failed tests, and whether it would
// lock the caller out. If the draft compiles, check also lists the changes, as policy apply does.
func (p *draftPage) check(req *pageRequest, current *policy.Policy) {
	if current.Version() != p.Version {
		p.addError(0, "version %d was applied in the meantime; make your changes in a new copy", current.Version())
	}

	next, err := policy.Compile([]byte(p.Document), p.Version+1)
	if err != nil {
		list, _ := errors.AsType[policy.Errors](err)
		for _, e := range list {
			p.addError(e.Line, "%v", e)
		}
		return
	}

	p.Warnings = next.Warnings()
	if err := next.CheckPatterns(); err != nil {
		p.addError(0, "%v", err)
	}

	for _, failure := range next.Test() {
		p.addError(failure.Line, "test fails: %v", failure)
	}

	if err := next.LocksOut(current, req.frame.Identity, session.Connection(req.caller.Peer)); err != nil {
		p.addError(0, "%v; only waxwing policy apply --force does that", err)
	}

	// The form sends this hash back to apply the draft, which shows that the text is the one that was checked.
	if len(p.Errors) == 0 {
		p.Checked = fmt.Sprintf("%x", sha256.Sum256([]byte(p.Document)))
	}

	p.Changes = policy.Changes(current, next)
	p.Question = newQuestion(req, req.form)
	p.Question.answer(next.For(p.Question.Identity), p.Document)
}

func (p *draftPage) addError(line int, format string, args ...any) {
	p.Errors = append(p.Errors, policy.Error{Line: line, Text: fmt.Sprintf(format, args...)})
}
