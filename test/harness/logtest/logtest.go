// Package logtest fails a test whose nodes log an error or advice for a fault, unless the test expects it. The fixtures
// of clusters use it, so every test of a start, failover, catch-up or upgrade also looks for false alarms.
//
// This package is not part of the stable API, and may change in any release.
package logtest

import (
	"bytes"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// alarm matches an error in each format of the log, and advice that only a fault justifies. Earlier releases
// say "damaged" for "corrupt".
var alarm = regexp.MustCompile(`level=ERROR|"level":"ERROR"| ERR |is not near log time|` +
	`damaged|\b(is|are|was|be|or) corrupt|corrupt (or|segments)`)

// excused matches what a node rightly says if a slow machine keeps it from its work, or if the test suspends its links.
var excused = regexp.MustCompile(`the disk does not (answer|respond)|nothing was applied for|error="the test `)

var (
	mu       sync.Mutex
	expected = map[string][]string{} // Guarded by mu. By the name of a test.
)

// Expect allows lines with one of the texts in a test that injects a fault, and in its subtests. Without texts, it
// allows all lines.
func Expect(t testing.TB, texts ...string) {
	if len(texts) == 0 {
		texts = []string{""}
	}
	mu.Lock()
	defer mu.Unlock()
	expected[t.Name()] = append(expected[t.Name()], texts...)
}

func isExpected(t testing.TB, line string) bool {
	mu.Lock()
	defer mu.Unlock()
	for name, texts := range expected {
		if strings.HasPrefix(t.Name()+"/", name+"/") &&
			slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(line, text) }) {
			return true
		}
	}
	return false
}

// Logger returns a logger whose lines go to Writer.
func Logger(t testing.TB, also io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(Writer(t, also), nil))
}

// Writer checks the lines of one log, and copies them to also, which may be nil. The node must stop before the test
// ends. Only one goroutine at a time may write.
func Writer(t testing.TB, also io.Writer) io.Writer { return &writer{t: t, also: also} }

// PanicWriter is like Writer, but looks only for panics that a node has survived. Expect cannot allow these.
func PanicWriter(t testing.TB, also io.Writer) io.Writer {
	return &writer{t: t, also: also, onlyPanics: true}
}

type writer struct {
	onlyPanics bool

	t    testing.TB
	also io.Writer
	rest []byte // of a line that has not ended yet
}

func (w *writer) Write(b []byte) (int, error) {
	w.rest = append(w.rest, b...)
	end := bytes.LastIndexByte(w.rest, '\n') + 1
	for line := range strings.Lines(string(w.rest[:end])) {
		if strings.Contains(line, "a decoder has panicked") && !strings.Contains(line, guard.Injected) {
			w.t.Errorf("a panic that the test has not injected: %s", line)
		} else if !w.onlyPanics && alarm.MatchString(line) && !excused.MatchString(line) && !isExpected(w.t, line) {
			w.t.Errorf("false alarm, or a fault that logtest.Expect must name: %s", line)
		}
	}

	w.rest = w.rest[end:]
	if w.also == nil {
		return len(b), nil
	}
	return w.also.Write(b)
}
