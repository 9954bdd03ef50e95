package topic

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseID checks an id that a Kafka client has chosen, such as that of its group: any UTF-8 of 1 to MaxBytes bytes.
// Every name is an id. Dots divide an id into segments, which may be empty; no other character has a meaning. So an id
// must never be parsed as a pattern.
func ParseID(s string) (Name, error) {
	if s == "" || len(s) > MaxBytes || !utf8.ValidString(s) {
		return "", &SyntaxError{What: "id", Input: clip(s), Reason: fmt.Sprintf("must be UTF-8 of 1 to %d bytes", MaxBytes)}
	}
	return Name(s), nil
}

// Each character has one spelling in a pattern, so that patterns can be compared as text.
var (
	escaper   = strings.NewReplacer("%", "%25", "*", "%2A", ">", "%3E", "{", "%7B", "}", "%7D")
	unescaper = strings.NewReplacer("%25", "%", "%2A", "*", "%3E", ">", "%7B", "{", "%7D", "}")
)

// Unescape returns the text that a segment without a wildcard matches.
func Unescape(segment string) string {
	if !strings.Contains(segment, "%") {
		return segment
	}
	return unescaper.Replace(segment)
}

// ParseIDPattern is ParsePattern for a pattern that matches ids. Its segments may be any text, in which the characters
// % * > { } are written as in URLs. Pattern.Match does not decode them; see Unescape.
func ParseIDPattern(s string) (Pattern, error) {
	if _, err := ParseID(Unescape(s)); err != nil {
		return Pattern{}, err
	}

	segments := strings.Split(s, ".")
	for i, seg := range segments {
		// Text must have its one spelling, so decoding and encoding it again may not change it.
		wild := seg == "*" || seg == ">" && i == len(segments)-1
		if !wild && escaper.Replace(Unescape(seg)) != seg {
			return Pattern{}, &SyntaxError{What: "id pattern", Input: clip(s), Reason: "a wildcard stands for whole " +
				"segments, and '>' for the last ones; write the characters % * > { } as %25 %2A %3E %7B %7D"}
		}
	}
	return Pattern{s}, nil
}
