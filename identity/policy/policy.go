package policy

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Policy is a compiled document. It never changes.
type Policy struct {
	version  uint64
	doc      []byte
	auto     []autoRule
	tests    []testCase
	quotas   quotas
	literal  map[string][]*binding // bindings without wildcards, by the one identity that they match
	wildcard []*binding            // bindings with wildcards or captures
	nobody   *Subject              // for identities that no binding matches
	subjects cache                 // by principal
	shared   cache                 // by set of bindings

	oidc      []*oidcRule
	namesOIDC bool

	newSpelling string
	warnings    Errors
	deepPattern error

	readmissions []Readmission // sorted
}

// Compile compiles a document. Decisions contain its version. The error is of type Errors and contains all errors.
// Compile does not run the tests of the document; see Test.
//
// Compile also reads stored policies, and a node whose policy does not compile denies everything. So it must never
// refuse a document that an earlier release accepted. Add a new check where new documents are applied, as
// CheckTrustDomain is.
func Compile(doc []byte, version uint64) (*Policy, error) {
	d, err := parse(doc)
	if err != nil {
		return nil, err
	}

	p := &Policy{
		version: version,
		doc:     bytes.Clone(doc),
		auto:    d.auto,
		tests:   d.tests,
		quotas:  d.quotas,
		literal: map[string][]*binding{},
		nobody:  noSubject(version, ReasonNoBinding),

		oidc:      d.oidc,
		namesOIDC: d.namesOIDC,

		newSpelling: d.newSpelling,
		warnings:    d.warnings,
		deepPattern: d.deepPattern,
	}

	// The document's requirements apply even without a binding. resolve copies them from here to every subject.
	p.nobody.require = d.require

	// Index the literal bindings, so that only those with wildcards must be tried one by one.
	for _, b := range d.bindings {
		for _, r := range b.rules {
			r.decision.Version = version
		}
		if b.identity.literal {
			p.literal[b.identity.text] = append(p.literal[b.identity.text], b)
		} else {
			p.wildcard = append(p.wildcard, b)
		}
	}

	return p, nil
}

// DenyAll returns the policy of a node without a valid document.
func DenyAll(version uint64) *Policy {
	return &Policy{version: version, nobody: noSubject(version, ReasonNoPolicy)}
}

// Version returns the version that Compile got.
func (p *Policy) Version() uint64 { return p.version }

// Document returns a copy of the document that Compile got.
func (p *Policy) Document() []byte { return bytes.Clone(p.doc) }

// For returns the rules for a principal. It is cached. Use the result as long as the policy is current.
func (p *Policy) For(principal string) *Subject {
	if s := p.subjects.get(principal); s != nil {
		return s
	}
	s, shared := p.resolve(principal)
	p.subjects.put(principal, s, shared)
	return s
}

// Binds reports whether a binding without wildcards or captures has exactly this identity.
func (p *Policy) Binds(id string) bool { return len(p.literal[id]) > 0 }

// match is a binding that a principal matches, with its captures.
type match struct {
	*binding
	captured captures
}

// matches lists the bindings that apply to a principal.
func (p *Policy) matches(id string) []match {
	id = principal.Fold(id) // an identity that a person has typed for Explain may have capitals
	if isBroker(id) {
		return nil
	}

	var ms []match
	for _, b := range p.literal[id] {
		ms = append(ms, match{b, nil})
	}

	for _, b := range p.wildcard {
		if caps, ok := b.identity.match(id); ok {
			ms = append(ms, match{b, caps})
		}
	}
	return ms
}

// resolve builds the subject of a principal. Principals with the same bindings share one subject, unless the subject
// depends on captured segments.
func (p *Policy) resolve(principal string) (s *Subject, shared bool) {
	ms := p.matches(principal)
	if len(ms) == 0 {
		return p.nobody, true
	}

	key := sharedKey(ms)
	if s := p.shared.get(key); s != nil {
		return s, true
	}

	s = noSubject(p.version, ReasonNoRule)
	s.require = p.nobody.require // the requirements of the whole document
	for _, m := range ms {
		s.bind(m.binding, m.captured)
	}

	s.sort()
	if key != "" {
		p.shared.put(key, s, false)
	}
	return s, key != ""
}

// sharedKey returns the cache key of a set of bindings. It returns "" if the subject cannot be shared, because a rule
// uses a capture or because an unsafe capture disables the allow rules.
func sharedKey(ms []match) string {
	var key []byte
	for _, m := range ms {
		if m.captures || !m.captured.safe() {
			return ""
		}
		key = binary.BigEndian.AppendUint32(key, uint32(m.index))
	}
	return string(key)
}

// AutoCreate returns the settings that a missing topic of this name is created with,
// by the first auto_create rule that matches. ok is false if none does.
func (p *Policy) AutoCreate(name topic.Name) (spec Spec, ok bool) {
	for _, a := range p.auto {
		if slices.ContainsFunc(a.topics, func(pattern topic.Pattern) bool { return pattern.Match(name) }) {
			return a.spec, true
		}
	}
	return Spec{}, false
}
