package principal

import (
	"errors"
	"slices"
	"strings"
)

// Schemes.
const (
	SPIFFE = "spiffe://"
	DNS    = "dns:"
	Email  = "email:"
	CN     = "cn:"
)

// Split returns the scheme of an identity or pattern, or "" if it has none, and its segments.
func Split(s string) (scheme string, segments []string) {
	scheme, rest := cutScheme(s)
	for more := true; more; {
		var segment string
		segment, rest, more = strings.Cut(rest, separator(scheme, len(segments)))
		segments = append(segments, segment)
	}
	return scheme, segments
}

// Join is the reverse of Split.
func Join(scheme string, segments []string) string {
	if len(segments) < 2 {
		return scheme + strings.Join(segments, "")
	}
	return scheme + segments[0] + separator(scheme, 0) + strings.Join(segments[1:], separator(scheme, 1))
}

func cutScheme(s string) (scheme, rest string) {
	for _, scheme := range [...]string{SPIFFE, DNS, Email, CN} {
		if rest, ok := strings.CutPrefix(s, scheme); ok {
			return scheme, rest
		}
	}
	return "", s
}

// separator returns what follows the segment with this index.
func separator(scheme string, index int) string {
	switch {
	case scheme == Email && index == 0:
		return "@"
	case scheme == Email, scheme == DNS:
		return "."
	}
	return "/"
}

// Match compares an identity with a pattern, byte for byte. In the pattern, '*' matches any segment, {name} matches any
// segment and captures it, and '>' at the end matches one or more segments. A wildcard that stands alone after dns:,
// email: or cn: matches the whole name.
//
// Match calls capture, unless it is nil, for each capture that it passes, even if the match fails later. It does not
// allocate.
func Match(pattern, id string, capture func(name, value string)) bool {
	scheme, pattern := cutScheme(pattern)
	rest, idHasMore := strings.CutPrefix(id, scheme)
	for i := 0; idHasMore; i++ {
		want, next, patternHasMore := strings.Cut(pattern, separator(scheme, i))
		if want == ">" && !patternHasMore {
			return rest != ""
		}

		// A pattern of a single segment is compared with the whole name, so the identity is not split then.
		got := rest
		idHasMore = false
		if i > 0 || patternHasMore {
			got, rest, idHasMore = strings.Cut(rest, separator(scheme, i))
		}
		if got == "" || got != want && !isWildcard(want) {
			return false
		}
		if capture != nil && want[0] == '{' {
			capture(strings.Trim(want, "{}"), got)
		}

		pattern = next
		if !patternHasMore {
			return !idHasMore // the pattern has ended, so the identity must end too
		}
	}

	return false
}

func isWildcard(segment string) bool { return segment == "*" || strings.HasPrefix(segment, "{") }

// Fold writes a DNS name, or the domain of an email address, in lower case (RFC 5280, sections 7.2 and 7.5). It changes
// only ASCII letters.
func Fold(id string) string {
	from := len(id)
	if scheme, _ := cutScheme(id); scheme == DNS {
		from = 0
	} else if at := strings.IndexByte(id, '@'); scheme == Email && at >= 0 {
		from = at
	}

	folded := []byte(id)
	for i := from; i < len(id); i++ {
		if 'A' <= id[i] && id[i] <= 'Z' {
			folded[i] += 'a' - 'A'
		}
	}
	return string(folded)
}

const nameBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"

// CheckName returns an error if a text that begins with dns:, email: or cn: is not a valid identity.
func CheckName(id string) error {
	scheme, segments := Split(id)
	if scheme == CN { // check word by word, so that an extra space shows up as an empty word
		segments = strings.Split(id[len(CN):], " ")
	}

	bad := slices.ContainsFunc(segments, func(s string) bool {
		if scheme == CN {
			s = strings.ReplaceAll(s, "@", ".") // only a common name may contain '@'
		}
		return s == "" || strings.Trim(s, nameBytes) != ""
	})

	switch {
	case bad && scheme == CN:
		return errors.New("a common name can only contain letters, digits and . - _ @, with single spaces between words")
	case scheme == Email && (bad || len(segments) < 2):
		return errors.New("an email address is NAME@DOMAIN, of letters, digits and . - _, without an empty label")
	case bad:
		return errors.New("a DNS name can only contain letters, digits and - _, with single dots between labels")
	case id != Fold(id):
		return errors.New("write DNS names and the domains of email addresses in lower case")
	}

	return nil
}

// CheckPattern is CheckName for a pattern. It does not check the names of captures.
func CheckPattern(pattern string) error {
	scheme, segments := Split(pattern)
	last := segments[len(segments)-1]
	if isWildcard(last) || last == ">" {
		if len(segments) > 1 {
			return errors.New("the last label cannot be a wildcard; write the domain, as in dns:*.example.com")
		}
		return nil
	}

	// Put a valid label in place of each wildcard, and check the result as a name.
	for i, s := range segments {
		if isWildcard(s) {
			segments[i] = "x"
		}
	}
	return CheckName(Join(scheme, segments))
}
