package search

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	whitespace  = " \t\r\n"
	punctuation = "{}[],:" // JSON allows whitespace around these
)

// text finds a text in bodies. JSON encoders differ in their escapes and whitespace, and the web UI has its own layout.
// So if a body does not contain the text as typed, both are compared without those differences.
type text struct {
	typed      []byte
	normalized []byte
	word       []byte // the longest part of normalized that whitespace cannot change; it rules most bodies out quickly

	unescaped, compacted []byte // buffers for the current body
}

func newText(typed string) *text {
	t := &text{typed: []byte(typed)}
	t.normalized = compact(nil, unescape(nil, t.typed))

	words := bytes.FieldsFunc(t.normalized, func(r rune) bool { return strings.ContainsRune(whitespace+punctuation, r) })
	if len(words) > 0 {
		t.word = slices.MaxFunc(words, func(a, b []byte) int { return cmp.Compare(len(a), len(b)) })
	}
	return t
}

func (t *text) isIn(body []byte) bool {
	if bytes.Contains(body, t.typed) {
		return true
	}

	if bytes.IndexByte(body, '\\') >= 0 {
		t.unescaped = unescape(t.unescaped[:0], body)
		body = t.unescaped
		if bytes.Contains(body, t.typed) { // The typed backslashes were no escapes, as in C:\new.
			return true
		}
	}
	if !bytes.Contains(body, t.word) {
		return false
	}

	t.compacted = compact(t.compacted[:0], body)
	return bytes.Contains(t.compacted, t.normalized)
}

// compact appends src without the whitespace around punctuation. Any other run of whitespace becomes one space.
func compact(dst, src []byte) []byte {
	const none = 0
	previous := byte(none)
	inSpace := false
	for _, c := range src {
		if strings.IndexByte(whitespace, c) >= 0 {
			inSpace = true
			continue
		}

		if inSpace && !isPunctuation(previous) && !isPunctuation(c) {
			dst = append(dst, ' ')
		}
		dst = append(dst, c)
		previous = c
		inSpace = false
	}

	if inSpace && !isPunctuation(previous) {
		dst = append(dst, ' ')
	}
	return dst
}

func isPunctuation(c byte) bool { return strings.IndexByte(punctuation, c) >= 0 }

// unescape appends src with the escapes of JSON and Go replaced by what they stand for. Other backslashes stay.
func unescape(dst, src []byte) []byte {
	for {
		i := bytes.IndexByte(src, '\\')
		if i < 0 {
			return append(dst, src...)
		}

		dst = append(dst, src[:i]...)
		src = src[i:]

		var size int
		dst, size = appendEscaped(dst, src)
		src = src[size:]
	}
}

const unitBytes = len(`\u0000`)

// appendEscaped appends the character that the escape at the start of src stands for, and returns the escape's size.
func appendEscaped(dst, src []byte) (_ []byte, size int) {
	// strconv lacks the two escapes that only JSON has: a slash, and a pair of UTF-16 surrogates.
	if bytes.HasPrefix(src, []byte(`\/`)) {
		return append(dst, '/'), len(`\/`)
	}
	if high := utf16Unit(src); utf16.IsSurrogate(high) {
		if r := utf16.DecodeRune(high, utf16Unit(src[unitBytes:])); r != utf8.RuneError {
			return utf8.AppendRune(dst, r), 2 * unitBytes
		}
	}

	escape := string(src[:min(len(src), len(`\U00000000`))])
	r, isRune, rest, err := strconv.UnquoteChar(escape, '"')
	switch {
	case err != nil:
		return append(dst, '\\'), 1
	case isRune:
		return utf8.AppendRune(dst, r), len(escape) - len(rest)
	}
	return append(dst, byte(r)), len(escape) - len(rest)
}

// utf16Unit returns the value of the \u escape at the start of src, or 0.
func utf16Unit(src []byte) rune {
	if len(src) < unitBytes || src[0] != '\\' || src[1] != 'u' {
		return 0
	}
	unit, _ := strconv.ParseUint(string(src[2:unitBytes]), 16, 16) // It returns 0 with an error.
	return rune(unit)
}
