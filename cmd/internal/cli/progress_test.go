package cli

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestProgress: the line fits the terminal, makes way for notes and is gone at the end. A pipe gets only the notes.
func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terminal, pipe strings.Builder
		for _, start := range []func() *Progress{
			func() *Progress { return (&App{Stderr: &terminal}).startProgress("", 30, 0) },
			func() *Progress { return (&App{Stderr: &pipe}).StartProgress("") },
		} {
			p := start()
			p.SetBytes("saving", 1, 4)
			time.Sleep(progressInterval * 3 / 2)
			if _, err := io.ReadAll(p.Reader("reading", strings.NewReader("abc"))); err != nil {
				t.Fatal(err)
			}

			time.Sleep(progressInterval)
			p.Infof("note")
			time.Sleep(progressInterval)
			p.Stop()
		}

		want := "[0s] saving: 1 B of 4 B (25 %\r" + "[0s] reading: 3 B            \r" + "                 \rnote\n" +
			"[0s] reading: 3 B\r" + "                 \r"
		if terminal.String() != want || pipe.String() != "note\n" {
			t.Errorf("terminal %q, pipe %q", terminal.String(), pipe.String())
		}
	})
}
