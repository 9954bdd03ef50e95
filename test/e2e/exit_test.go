package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestExitCodesAreDocumented checks that docs/reference/cli.md and the help describe each exit code.
func TestExitCodesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/cli.md")
	if err != nil {
		t.Fatal(err)
	}

	var help strings.Builder
	a := &cmdtest.App{Stdin: strings.NewReader(""), Stdout: &help, Stderr: io.Discard, Env: func(string) string {
		return ""
	}}
	if code := cmdtest.Run(t.Context(), a, []string{"--help"}); code != cmdtest.ExitOK {
		t.Fatalf("help: exit code %d", code)
	}

	for _, code := range []int{
		cmdtest.ExitOK, cmdtest.ExitFailure, cmdtest.ExitUsage, cmdtest.ExitNotFound, cmdtest.ExitDenied,
		cmdtest.ExitConnect, cmdtest.ExitTimeout, cmdtest.ExitNoQuorum, cmdtest.ExitRaftLog, cmdtest.ExitStorage,
		cmdtest.ExitStalled, cmdtest.ExitStuck, cmdtest.ExitUnreadable, cmdtest.ExitFull, cmdtest.ExitRemoved,
		cmdtest.ExitNewer, cmdtest.ExitConfig, cmdtest.ExitInterrupt,
	} {
		if !strings.Contains(string(page), fmt.Sprintf("\n| %d | ", code)) {
			t.Errorf("docs/reference/cli.md says nothing of exit code %d", code)
		}
		if ownEnd := code >= cmdtest.ExitRaftLog && code <= cmdtest.ExitConfig; ownEnd && strings.Contains(help.String(),
			"70 to 78") {
			continue
		}
		if !regexp.MustCompile(fmt.Sprintf(`(?m)(^| )%d [a-z]`, code)).MatchString(help.String()) {
			t.Errorf("the help says nothing of exit code %d", code)
		}
	}
}

// TestInterrupted interrupts pub while it waits for input, and sub while it waits for records. The results so far are
// printed, and the exit code is that of an interrupt.
func TestInterrupted(t *testing.T) {
	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	d.dev()
	for name, list := range map[string][]string{
		"pub": {"pub", "t", "--lines", "-o", "json"},
		"sub": {"sub", "t", "--from", "earliest", "-o", "jsonl"},
	} {
		if name == "sub" {
			d.must("pub", "t", "one")
		}

		cmd := d.command(d.program, list...)
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}

		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}

		var said strings.Builder
		cmd.Stderr = &said
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(in, "one\n"); err != nil {
			t.Fatal(err)
		}

		line, err := bufio.NewReader(out).ReadString('\n') // arrives while the input is still open
		if err != nil || !strings.Contains(line, `"topic":"t"`) {
			t.Errorf("%s: %q, %v", name, line, err)
		}
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		waitErr := cmd.Wait()
		if cmd.ProcessState.ExitCode() != cmdtest.ExitInterrupt {
			t.Errorf("%s: exit code %d, %v; it said:\n%s", name, cmd.ProcessState.ExitCode(), waitErr, &said)
		}
	}
}
