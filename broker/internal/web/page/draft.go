package page

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/units"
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

	Changes            []change
	Changed, Connected int      // numbers of identities
	Missing            *problem // why some connected identities may be missing
}

// change is how the rules of one identity differ.
type change struct {
	Identity       string
	Added, Removed []string
}

func newDraft(req *pageRequest) (any, error) {
	current, _, err := currentPolicy(req)
	if err != nil {
		return nil, err
	}
	return &draftPage{Document: current.Document, Version: current.Version}, nil
}

// submitDraft checks a document. It applies one only if the caller has seen the check of exactly this text.
func submitDraft(req *pageRequest) (any, error) {
	_, current, err := currentPolicy(req)
	if err != nil {
		return nil, err
	}

	p := &draftPage{Document: req.text("document")}
	if p.Version, err = strconv.ParseUint(req.form.Get("version"), 10, 64); err != nil {
		return nil, apierror.Invalid("the form does not say which version of the policy it replaces; open it again")
	}

	p.check(req, current)
	switch confirmed := req.form.Get("apply"); {
	case confirmed == "" || p.Checked == "": // the caller only wants the check, or the check has failed
	case confirmed != p.Checked:
		p.Problem = &problem{Title: "Not applied", Text: "You changed the document after the check. Review it again."}
	default:
		_, err := call[*protocol.Policy](req, &protocol.PolicyApply{Expect: p.Version, Document: []byte(p.Document)})
		if err == nil {
			return redirect("policy"), nil
		}
		p.Problem = problemOf(err)
	}

	return p, nil
}

// check fills the page with the draft's errors: a version conflict, compile errors, failed tests, and whether it would
// lock the caller out. If the draft compiles, check also shows how the rules of the connected identities would change.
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

	identities, missing := connectedIdentities(req)
	p.Question = newQuestion(req, req.form, identities)
	p.Connected = len(identities)
	p.Missing = missing
	p.Question.answer(next.For(p.Question.Identity), p.Document)
	for _, id := range identities {
		p.compare(id, rulesOf(current.For(id)), rulesOf(next.For(id)))
	}
}

func (p *draftPage) addError(line int, format string, args ...any) {
	p.Errors = append(p.Errors, policy.Error{Line: line, Text: fmt.Sprintf(format, args...)})
}

func (p *draftPage) compare(identity string, before, after map[string]bool) {
	if maps.Equal(before, after) {
		return
	}
	p.Changed++
	if len(p.Changes) < listRows {
		p.Changes = append(p.Changes, change{identity, without(after, before), without(before, after)})
	}
}

// rulesOf returns the rules and requirements of an identity. It omits their lines, so that moving a rule is no change.
func rulesOf(s *policy.Subject) map[string]bool {
	rules := map[string]bool{}
	for _, r := range s.Rights() {
		effect := "deny"
		if r.Allow {
			effect = "allow"
		}
		rules[fmt.Sprintf("%s %v %s", effect, r.Verb, r.Pattern)] = true
	}

	if s.Requirements().HybridKex {
		rules["require a post-quantum key exchange"] = true
	}
	if age := s.Requirements().MaxAge(); age > 0 {
		rules["require a certificate younger than "+units.Duration(age).String()] = true
	}
	return rules
}

func without(all, except map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(rule string) bool { return except[rule] })
}
