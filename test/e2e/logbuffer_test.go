package e2e

import (
	"bytes"
	"strings"
	"sync"
	"testing"
)

// logBuffer collects a log and signals each write.
type logBuffer struct {
	mu    sync.Mutex
	text  bytes.Buffer // Guarded by mu.
	wrote chan struct{}
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	l.text.Write(b)
	l.mu.Unlock()
	select {
	case l.wrote <- struct{}{}:
	default:
	}
	return len(b), nil
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// await waits until the log contains a text.
func (l *logBuffer) await(t *testing.T, text string) {
	t.Helper()
	for !strings.Contains(l.String(), text) {
		select {
		case <-l.wrote:
		case <-t.Context().Done():
			t.Fatalf("the log never said %q", text)
		}
	}
}
