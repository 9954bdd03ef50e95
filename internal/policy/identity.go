package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// identityPattern matches principals segment by segment. Segments are separated by '/'. A segment is literal, '*' (any
// segment), {name} (any segment, captured) or, at the end, '>' (one or more segments). Comparison is byte for byte.
type identityPattern struct {
	text    string
	scheme  string
	parts   []string // without the tail; captures as they were written
	tail    bool     // ends in '>'
	literal bool
}

// schemes are what a principal can begin with (package identity makes no others).
var schemes = [...]string{"spiffe://", "dns:", "email:", "cn:"}

// capture is one segment of a principal, with the name that the pattern gives it.
type capture struct{ name, value string }

type captures []capture

func (cs captures) get(name string) (string, bool) {
	for _, c := range cs {
		if c.name == name {
			return c.value, true
		}
	}
	return "", false
}

// safe reports whether every captured text can be one plain segment of a topic.
func (cs captures) safe() bool {
	return !slices.ContainsFunc(cs, func(c capture) bool { return !safeSegment(c.value) })
}

func parseIdentity(s string) (identityPattern, error) {
	if len(s) > identityBytesMax {
		return identityPattern{}, fmt.Errorf("identity has %d bytes; at most %d are allowed", len(s), identityBytesMax)
	}
	scheme, rest := splitScheme(s)
	if scheme == "" {
		return identityPattern{},
			fmt.Errorf("identity %.64q must begin with spiffe://, dns:, email: or cn:, as 'waxwing whoami' shows it", s)
	}
	p := identityPattern{text: s, scheme: scheme, parts: strings.Split(rest, "/"), literal: true}
	if n := len(p.parts) - 1; p.parts[n] == ">" {
		p.parts, p.tail, p.literal = p.parts[:n], true, false
	}
	var names []string
	for _, seg := range p.parts {
		name, ok, err := parseCapture(seg)
		switch {
		case err != nil:
			return identityPattern{}, err
		case ok && slices.Contains(names, name):
			return identityPattern{}, fmt.Errorf("the identity captures {%s} twice", name)
		case ok:
			names = append(names, name)
		}
		if ok || seg == "*" {
			p.literal = false
		} else if err := checkLiteral(seg, scheme); err != nil {
			return identityPattern{}, err
		}
	}
	if scheme == "spiffe://" {
		return p, p.checkSPIFFE()
	}
	return p, nil
}

func splitScheme(s string) (scheme, rest string) {
	for _, scheme := range schemes {
		if rest, ok := strings.CutPrefix(s, scheme); ok {
			return scheme, rest
		}
	}
	return "", s
}

// checkLiteral rejects text that no principal can contain, because a rule with a typo would silently never match.
func checkLiteral(seg, scheme string) error {
	switch {
	case seg == "":
		return errors.New("identity has an empty segment")
	case strings.ContainsAny(seg, "*>"):
		return fmt.Errorf("identity segment %.64q: a wildcard must be a whole segment, and '>' the last one", seg)
	}
	for i := range len(seg) {
		c := seg[i]
		if c < ' ' || c == 0x7f || scheme == "spiffe://" && c != '.' && !safeByte(c) {
			return fmt.Errorf("identity segment %.64q has the byte %#02x, which identities of this type cannot contain",
				seg, c)
		}
	}
	if scheme == "spiffe://" && (seg == "." || seg == "..") {
		return fmt.Errorf("the identity has the segment %q, which SPIFFE IDs cannot contain", seg)
	}
	return nil
}

// checkSPIFFE requires a literal trust domain, and a path that is not a broker's.
func (p *identityPattern) checkSPIFFE() error {
	if len(p.parts) == 0 || p.parts[0] == "*" || strings.HasPrefix(p.parts[0], "{") {
		return errors.New("the trust domain of an identity cannot be a wildcard")
	}
	td := p.parts[0]
	if td != strings.ToLower(td) {
		return fmt.Errorf("trust domain %.64q must be in lower case", td)
	}
	if len(p.parts) == 1 && !p.tail {
		return fmt.Errorf("identity %.64q has no path; use spiffe://%s/client/NAME", p.text, td)
	}
	if len(p.parts) > 1 && p.parts[1] == "broker" {
		return errors.New("the identity of a broker cannot have client rights")
	}
	return nil
}

// match reports whether the principal matches, and what was captured.
func (p *identityPattern) match(principal string) (captures, bool) {
	rest, ok := strings.CutPrefix(principal, p.scheme)
	if !ok {
		return nil, false
	}
	var caps captures
	more := true
	for _, want := range p.parts {
		if !more {
			return nil, false
		}
		var seg string
		seg, rest, more = strings.Cut(rest, "/")
		if name, ok := strings.CutPrefix(want, "{"); ok {
			caps = append(caps, capture{name[:len(name)-1], seg})
		} else if seg != want && want != "*" || seg == "" {
			return nil, false
		}
	}
	if p.tail {
		return caps, rest != ""
	}
	return caps, !more
}

// captureNames are the names that a match binds.
func (p *identityPattern) captureNames() []string {
	var names []string
	for _, seg := range p.parts {
		if name, ok, _ := parseCapture(seg); ok {
			names = append(names, name)
		}
	}
	return names
}

// isBroker reports whether a principal is a node. Nodes never have the rights of clients.
func isBroker(principal string) bool {
	rest, ok := strings.CutPrefix(principal, "spiffe://")
	if !ok {
		return false
	}
	_, path, _ := strings.Cut(rest, "/")
	return path == "broker" || strings.HasPrefix(path, "broker/")
}
