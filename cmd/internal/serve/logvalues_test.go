package serve

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

// TestLogLinesArePrintable logs hostile text in every kind of value. No line of either format may contain an
// unprintable byte.
//
// Catalogue: P-10.
func TestLogLinesArePrintable(t *testing.T) {
	type name string
	evil := "a\r\nb\tc\x00\x07\x1b[31m\x7f\u0085\u009b2J\u200b\u202e\u2066\ufeff\xff"
	for format, lines := range map[string]int{"json": 1, "text": 1} {
		var out bytes.Buffer
		log := slog.New(newHandler(&out, format, false, slog.LevelDebug))
		log.Warn("refused", "text", evil, "error", errorText(evil), "typed", name(evil), slog.Group("group", "in",
			evil), "long", strings.Repeat("x", 1<<20))
		text := strings.TrimSuffix(out.String(), "\n")
		if n := strings.Count(text, "\n") + 1; n != lines {
			t.Errorf("%s: %d lines", format, n)
		}

		for _, r := range text {
			if r < ' ' || r > '~' {
				t.Fatalf("%s: the log holds %U: %.300q", format, r, text)
			}
		}

		if len(text) > 64<<10 {
			t.Errorf("%s: a line of %d bytes", format, len(text))
		}
	}
}

type errorText string

func (e errorText) Error() string { return string(e) }
