package identity

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Printable makes a text from a peer safe for a log line or an answer. It keeps at most bytesMax bytes and escapes
// everything that is not printable: line breaks, terminal codes, and characters that hide text or change its direction.
func Printable(s string, bytesMax int) string {
	if len(s) > bytesMax {
		for bytesMax > 0 && !utf8.RuneStart(s[bytesMax]) {
			bytesMax--
		}
		s = s[:bytesMax] + "..."
	}
	if strings.ContainsFunc(s, hidden) || !utf8.ValidString(s) {
		return strconv.QuoteToASCII(s)
	}
	return s
}

func hidden(r rune) bool { return !strconv.IsPrint(r) }
