package main

import (
	"strings"
	"testing"
)

// TestTimeoutIsShown: go test files the panic of a timeout under the test that passed last.
func TestTimeoutIsShown(t *testing.T) {
	const events = `{"Action":"output","Package":"x","Test":"TestA","Output":"    a_test.go:3: a log line\n"}
{"Action":"output","Package":"x","Test":"TestA","Output":"--- PASS: TestA (0.20s)\n"}
{"Action":"output","Package":"x","Test":"TestA","Output":"panic: test timed out after 1s\n"}
{"Action":"pass","Package":"x","Test":"TestA"}
{"Action":"output","Package":"x","Output":"FAIL\tx\t1.016s\n"}
{"Action":"fail","Package":"x"}
`

	var out strings.Builder
	report(&out, strings.NewReader(events))
	if want := "panic: test timed out after 1s\nFAIL\tx\t1.016s\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
