package policy

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// template is a topic pattern that may have captures: whole segments like {name}.
type template struct {
	text    string
	uses    []string      // names of the captures; none = pattern is final
	pattern topic.Pattern // final, or with '>' from the first capture on
	parse   grammar
}

// grammar parses patterns.
type grammar func(string) (topic.Pattern, error)

// The grammars of a document.
var namePatterns, idPatterns grammar = topic.OrPrefix(topic.ParsePattern), topic.OrPrefix(topic.ParseIDPattern)

func (parse grammar) template(s string) (template, error) {
	if !strings.ContainsAny(s, "{}") {
		p, err := parse(s)
		return template{text: s, pattern: p}, err
	}
	if len(s) > 2*topic.MaxBytes {
		return template{}, fmt.Errorf("pattern of %d bytes is too long", len(s))
	}

	t := template{text: s, parse: parse}
	segments := strings.Split(s, ".")
	first := -1
	for i, seg := range segments {
		name, ok, err := parseCapture(seg)
		if err != nil {
			return template{}, err
		}

		if ok {
			t.uses = append(t.uses, name)
			segments[i] = "*"
			if first < 0 {
				first = i
			}
		}
	}

	if _, err := parse(strings.Join(segments, ".")); err != nil {
		return template{}, err
	}

	var err error
	t.pattern, err = parse(strings.Join(append(segments[:first], ">"), "."))
	return t, err
}

func (t template) endsWithDot() bool { return strings.HasSuffix(t.text, ".") }

// fill replaces the captures. If ok is false, one of them cannot be part of a topic. The pattern then matches
// everything that starts like the template; that is right for a deny and must not be used for an allow.
func (t *template) fill(caps captures) (p topic.Pattern, ok bool) {
	if len(t.uses) == 0 {
		return t.pattern, true
	}

	segments := strings.Split(t.text, ".")
	for i, seg := range segments {
		name, isCapture, _ := parseCapture(seg)
		if !isCapture {
			continue
		}
		value, known := caps.get(name)
		if !known || !safeSegment(value) {
			return t.pattern, false
		}
		segments[i] = value
	}

	p, err := t.parse(strings.Join(segments, "."))
	if err != nil {
		return t.pattern, false
	}
	return p, true
}

// parseCapture recognises {name}.
func parseCapture(seg string) (name string, ok bool, err error) {
	if !strings.ContainsAny(seg, "{}") {
		return "", false, nil
	}
	if strings.HasPrefix(seg, "{") && strings.HasSuffix(seg, "*") {
		return "", false, fmt.Errorf("%.64q would reach the names of every identity that begins alike; "+
			"end the capture with a dot, as in {name}.app-*", seg)
	}

	name, hasOpen := strings.CutPrefix(seg, "{")
	name, hasClose := strings.CutSuffix(name, "}")
	if !hasOpen || !hasClose || !safeSegment(name) || len(name) > nameBytesMax {
		return "", false, fmt.Errorf("%.64q: a capture is a whole segment like {name}, of A-Z, a-z, 0-9, '_' and '-'",
			seg)
	}
	return name, true, nil
}

// safeSegment reports whether s is valid in a topic as one plain segment.
func safeSegment(s string) bool {
	for i := range len(s) {
		if !safeByte(s[i]) {
			return false
		}
	}
	return s != ""
}

func safeByte(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '-'
}
