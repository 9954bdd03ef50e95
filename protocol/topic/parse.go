package topic

import (
	"fmt"
	"strings"
)

// SyntaxError says what is wrong with a name or pattern.
type SyntaxError struct {
	What   string // "name", "pattern", "id" or "id pattern"
	Input  string // as given, cut at MaxBytes
	Reason string
}

func (e *SyntaxError) Error() string {
	if strings.HasPrefix(e.What, "id") {
		return fmt.Sprintf("%s %q: %s", e.What, e.Input, e.Reason)
	}
	return fmt.Sprintf("topic %s %q: %s", e.What, e.Input, e.Reason)
}

// ParseName checks s against the grammar of names.
func ParseName(s string) (Name, error) {
	if reason := check(s, false); reason != "" {
		return "", &SyntaxError{What: "name", Input: clip(s), Reason: reason}
	}
	return Name(s), nil
}

// check returns why s is not a name (or, with wild, not a pattern), or "".
func check(s string, wild bool) string {
	switch {
	case s == "":
		return "is empty; use segments of A-Z, a-z, 0-9, '_' and '-', joined by '.'"
	case len(s) > MaxBytes:
		return fmt.Sprintf("has %d bytes; at most %d are allowed", len(s), MaxBytes)
	case s == "." || s == "..":
		return "is not allowed, because it has a meaning in paths"
	}

	start := 0
	for start <= len(s) {
		end := len(s)
		if i := strings.IndexByte(s[start:], '.'); i >= 0 {
			end = start + i
		}
		if reason := checkSegment(s[start:end], end == len(s), wild); reason != "" {
			return reason
		}
		start = end + 1
	}

	return ""
}

// checkSegment returns why seg is not a segment, or "".
func checkSegment(seg string, last, wild bool) string {
	switch {
	case wild && seg == "*":
		return ""
	case wild && seg == ">":
		if !last {
			return "has '>' before the end; it may only be the last segment"
		}
		return ""
	}

	for i := range len(seg) {
		if !isNameByte(seg[i]) {
			return badByte(seg[i], wild)
		}
	}
	return ""
}

// badByte describes an invalid byte.
func badByte(c byte, wild bool) string {
	if c == '*' || c == '>' {
		if wild {
			return fmt.Sprintf("has %q inside a segment; a wildcard stands for whole segments", c)
		}
		return fmt.Sprintf("has the wildcard %q; a name has none", c)
	}
	return fmt.Sprintf("has the byte %#02x; segments are of A-Z, a-z, 0-9, '_' and '-'", c)
}

// isNameByte reports whether c is allowed in a segment.
func isNameByte(c byte) bool {
	letter := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
	digit := '0' <= c && c <= '9'
	return letter || digit || c == '_' || c == '-'
}

// clip limits how much of the input an error repeats.
func clip(s string) string {
	if len(s) <= MaxBytes {
		return s
	}
	return s[:MaxBytes] + "..."
}
