package policy

import (
	"errors"
	"fmt"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Requirements are what every connection of an identity must fulfil. The zero value requires nothing.
type Requirements struct {
	HybridKex  bool   // the key exchange must be hybrid post-quantum
	KexLine    uint64 // the line of the document that requires it
	MaxAgeMs   uint64 // the highest age of the certificate, from the start of its validity; 0 means no limit
	MaxAgeLine uint64
}

// Connection holds the properties of a connection that Requirements are checked against.
type Connection struct {
	HybridKex      bool
	CertificateAge time.Duration
}

// Errors of Requirements.Check wrap one of these.
var (
	ErrKeyExchange    = errors.New("the key exchange is not post-quantum")
	ErrCertificateAge = errors.New("the certificate is too old")
)

// Requirements returns the strictest requirements of the document and of the subject's bindings and roles. Decisions
// do not include them: whoever accepts a connection must check them.
func (s *Subject) Requirements() Requirements { return s.require }

// MaxAge is the age at which a certificate is no longer accepted, or 0 if any age is accepted.
func (r Requirements) MaxAge() time.Duration { return time.Duration(r.MaxAgeMs) * time.Millisecond }

// List returns the requirements that are set.
func (r Requirements) List() []protocol.Requirement {
	list := []protocol.Requirement{}
	if r.HybridKex {
		list = append(list, protocol.Requirement{Name: "kex", Value: "hybrid", Line: r.KexLine})
	}
	if r.MaxAgeMs != 0 {
		list = append(list, protocol.Requirement{Name: "max_age", Value: units.Duration(r.MaxAge()).String(),
			Line: r.MaxAgeLine})
	}
	return list
}

// Check returns an error if a connection does not fulfil the requirements.
func (r Requirements) Check(c Connection) error {
	if r.HybridKex && !c.HybridKex {
		return fmt.Errorf("%w: line %d of the policy requires kex: hybrid; enable X25519MLKEM768 in the client",
			ErrKeyExchange, r.KexLine)
	}
	if r.MaxAgeMs != 0 && c.CertificateAge >= r.MaxAge() {
		return fmt.Errorf("%w (%v): line %d of the policy requires max_age: %v; renew the certificate",
			ErrCertificateAge, units.Duration(c.CertificateAge.Round(time.Second)), r.MaxAgeLine, units.Duration(r.MaxAge()))
	}
	return nil
}

// tighten adopts the stricter requirements of other.
func (r *Requirements) tighten(other Requirements) {
	if !r.HybridKex {
		r.HybridKex = other.HybridKex
		r.KexLine = other.KexLine
	}
	if r.MaxAgeMs == 0 || other.MaxAgeMs != 0 && other.MaxAgeMs < r.MaxAgeMs {
		r.MaxAgeMs = other.MaxAgeMs
		r.MaxAgeLine = other.MaxAgeLine
	}
}

// require is the field "require" of the document, a role or a binding.
func (p *parser) require(into *Requirements) field {
	return field{"require", func(n *yaml.Node) {
		before := len(p.problems)
		p.fields(n, "require",
			field{"kex", func(n *yaml.Node) { into.HybridKex, into.KexLine = p.hybrid(n), uint64(n.Line) }},
			field{"max_age", func(n *yaml.Node) { into.MaxAgeMs, into.MaxAgeLine = p.age(n, "max_age"), uint64(n.Line) }},
		)
		if len(p.problems) == before && *into == (Requirements{}) {
			p.problem(n, "require needs kex or max_age")
		}
	}}
}

func (p *parser) hybrid(n *yaml.Node) bool {
	s, ok := p.text(n, "kex")
	if ok && s != "hybrid" {
		p.problem(n, "kex must be hybrid, not %.32q; omit it to accept every key exchange", s)
	}
	return ok
}
