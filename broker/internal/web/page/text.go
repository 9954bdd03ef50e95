package page

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// visible returns about limit bytes of a text. It escapes invisible characters and those that would reorder the text
// around them, except for the characters in keep.
func visible(text []byte, limit int, keep string) string {
	var out strings.Builder
	for len(text) > 0 && out.Len() < limit {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&out, `\x%02x`, text[0])
		case strconv.IsGraphic(r) || strings.ContainsRune(keep, r):
			out.WriteRune(r)
		default:
			out.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}

		text = text[size:]
	}

	if len(text) > 0 {
		out.WriteString("…")
	}
	return out.String()
}

func oneLine(text []byte, limit int) string { return visible(text, limit, "") }

// summary returns the first and the last line of an error. Python names the error in the last line of a traceback, and
// most other languages in the first.
func summary(reason string) string {
	lines := strings.Split(strings.TrimSpace(reason), "\n")
	first := oneLine([]byte(lines[0]), 300)
	if len(lines) == 1 {
		return first
	}
	return first + " … " + oneLine([]byte(strings.TrimSpace(lines[len(lines)-1])), 300)
}

// isBinary guesses from the first bytes whether a body is binary. It decodes a few bytes more than it judges, so that a
// character that is cut in two does not count as invalid.
func isBinary(body []byte) bool {
	const probeBytes = 512
	for i, r := range string(body[:min(len(body), probeBytes+utf8.UTFMax)]) {
		if i < probeBytes && (r == utf8.RuneError || r < '\t') {
			return true
		}
	}
	return false
}

// preview returns the start of a body on one line.
func preview(body []byte) string {
	if isBinary(body) {
		return fmt.Sprintf("% .32x", body)
	}
	return oneLine(bytes.Join(bytes.Fields(body[:min(len(body), 1024)]), []byte(" ")), 160)
}

// previewAt returns a preview that starts shortly before the byte at, so that it shows a match of a search.
func previewAt(body []byte, at int) string {
	const before = 16
	if at <= 2*before {
		return preview(body)
	}
	start := at - before
	for start < at && !utf8.RuneStart(body[start]) {
		start++
	}
	return "…" + preview(body[start:])
}

// hexDump shows eight bytes on each line, which fits a phone.
func hexDump(body []byte) string {
	var out strings.Builder
	for at := 0; at < len(body); at += 8 {
		row := bytes.Clone(body[at:min(at+8, len(body))])
		fmt.Fprintf(&out, "%04x  % -23x  ", at, row)
		for i, b := range row {
			if b < ' ' || b > '~' {
				row[i] = '.'
			}
		}
		fmt.Fprintf(&out, "%s\n", row)
	}

	return out.String()
}
