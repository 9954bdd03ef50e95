package page

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/protocol"
)

// suggestionsMax limits the identities that the form offers, and the rules that it lists.
const suggestionsMax = 500

type policyPage struct {
	*protocol.Policy // nil if Problem is set
	Problem          *problem
	Lines            []policyLine
	Question         *question
}

type policyLine struct {
	Number  int
	Text    string
	Decides bool
}

// question is the form of the policy simulator, with its answer.
type question struct {
	Identity, Verb, Resource string
	Identities               []string // suggestions for the field Identity
	Own                      bool     // Identity is the caller; its input stays empty, to offer all identities
	HasDocument              bool
	Decision                 *policy.Decision
	Source                   string // the text of the policy's line that decides
	Error                    error
	Rights                   []policy.Right
	MoreRights               int
	Requirements             policy.Requirements
}

func newQuestion(req *pageRequest, form url.Values) *question {
	identities := connectedIdentities(req)
	typed := cmp.Or(strings.TrimSpace(form.Get("identity")), req.frame.Identity)
	q := &question{Identity: fullIdentity(typed, req.frame.Identity, identities), Verb: form.Get("verb"),
		Resource: strings.TrimSpace(form.Get("resource")), Identities: identities[:min(len(identities), suggestionsMax)]}
	q.Own = q.Identity == req.frame.Identity
	return q
}

// fullIdentity reverses shortIdentity. It takes the trust domain from a known identity with that short form, or else
// from the first one that has a domain.
func fullIdentity(typed, own string, connected []string) string {
	if scheme, _ := principal.Split(typed); scheme != "" {
		return typed
	}

	known := append([]string{own}, connected...)
	if i := slices.IndexFunc(known, func(id string) bool { return shortIdentity(id) == typed }); i >= 0 {
		return known[i]
	}

	for _, id := range known {
		if scheme, segments := principal.Split(id); scheme == principal.SPIFFE {
			return scheme + segments[0] + "/" + typed
		}
	}
	return typed
}

// answer lists the rights of the identity, and decides the question if it is complete.
func (q *question) answer(subject *policy.Subject, document string) {
	rights := subject.Rights()
	q.Rights = rights[:min(len(rights), suggestionsMax)]
	q.MoreRights = max(0, len(rights)-suggestionsMax)
	q.Requirements = subject.Requirements()
	q.HasDocument = document != ""

	verb, err := policy.ParseVerb(q.Verb)
	if err != nil || verb.HasResource() && q.Resource == "" {
		return
	}
	if !verb.HasResource() {
		q.Resource = ""
	}

	d, err := subject.Explain(verb, q.Resource)
	q.Error = err
	if err != nil {
		return
	}

	q.Decision = &d
	if lines := strings.Split(document, "\n"); d.Line > 0 && d.Line <= len(lines) {
		q.Source = strings.TrimSpace(lines[d.Line-1])
	}
}

// currentPolicy fetches and compiles the policy in force. The caller needs the right admin.
func currentPolicy(req *pageRequest) (*protocol.Policy, *policy.Policy, error) {
	answer, err := call[*protocol.Policy](req, &protocol.PolicyGet{})
	if err != nil {
		return nil, nil, err
	}
	compiled, err := policy.Compile([]byte(answer.Document), answer.Version)
	if err != nil {
		return nil, nil, apierror.Invalid("the policy in force does not compile: %v", err)
	}
	return answer, compiled, nil
}

func loadPolicy(req *pageRequest) (any, error) {
	q := newQuestion(req, req.URL.Query())

	// Without admin, a caller may ask about its own rights, but does not see the document.
	if lacks := req.lacks(policy.Admin); lacks != nil && q.Own {
		q.answer(req.caller.Subject(), "")
		return &policyPage{Problem: lacks, Question: q}, nil
	}

	current, compiled, err := currentPolicy(req)
	if err != nil {
		return nil, err
	}

	p := &policyPage{Policy: current, Question: q}
	q.answer(compiled.For(q.Identity), current.Document)
	for text := range strings.Lines(current.Document) {
		n := len(p.Lines) + 1
		p.Lines = append(p.Lines, policyLine{n, strings.TrimRight(text, "\r\n"), q.Decision != nil && q.Decision.Line == n})
	}
	return p, nil
}
