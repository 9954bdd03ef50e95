package topic

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// SyntaxError says what is wrong with a name or pattern.
type SyntaxError struct {
	What   string // "name", "pattern", "id" or "id pattern"
	Input  string // as given, cut at MaxBytes
	Reason string
}

func (e *SyntaxError) Error() string {
	// The text does not say "topic", because groups have the same grammar.
	return fmt.Sprintf("%s %q: %s", e.What, e.Input, e.Reason)
}

// ParseName checks s against the grammar of names.
func ParseName(s string) (Name, error) {
	if reason := check(s, false); reason != "" {
		return "", &SyntaxError{What: "name", Input: clip(s), Reason: reason}
	}
	return Name(s), nil
}

// IsName reports whether ParseName accepts s. It builds no error, which would cost far more than the check.
func IsName(s string) bool {
	if s == "" || len(s) > MaxBytes || s == "." || s == ".." {
		return false
	}

	for i := range len(s) {
		if s[i] != '.' && !isNameByte(s[i]) {
			return false
		}
	}
	return true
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
			return badCharacter(seg[i:], wild)
		}
	}
	return ""
}

// badCharacter describes the invalid character with which text begins.
func badCharacter(text string, wild bool) string {
	_, size := utf8.DecodeRuneInString(text)
	c := text[:size]
	isWildcard := c == "*" || c == ">"

	switch {
	case isWildcard && wild:
		return fmt.Sprintf("has '%s' inside a segment; a wildcard stands for whole segments, as in orders.%s", c, c)
	case isWildcard:
		return fmt.Sprintf("has the wildcard '%s'; give one exact name here", c)
	case wild && (c == "#" || c == "+"): // These are the wildcards of RabbitMQ and MQTT.
		return fmt.Sprintf("cannot contain %q; the wildcards are '*' for one segment, and '>' for all the rest", c)
	}
	return fmt.Sprintf("cannot contain %q; use A-Z, a-z, 0-9, '_', '-' and '.', as in orders.eu", c)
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
