package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestExitCodes checks the exit code of each error, plain and wrapped. The scripts get most of the codes from real
// brokers.
func TestExitCodes(t *testing.T) {
	rejected := func(c protocol.Code) error { return &client.RejectedError{Op: "publish", Resource: "t", Code: c} }
	refused := func(c protocol.Code) error { return &client.RefusedError{Server: "s", Code: c} }
	for want, list := range map[int][]error{
		cli.ExitOK: {nil},
		cli.ExitFailure: {errors.New("x"), rejected(protocol.CodeTooLarge), rejected(protocol.CodeConflict),
			rejected(protocol.CodeLockout), rejected(protocol.CodeInternal)},
		cli.ExitUsage:    {cli.UsageError("x"), client.ErrOptions},
		cli.ExitNotFound: {rejected(protocol.CodeNotFound)},
		cli.ExitDenied: {&client.DeniedError{Op: "publish"}, rejected(protocol.CodeDenied),
			refused(protocol.CodeRevoked), refused(protocol.CodeIdentity), refused(protocol.CodeDenied)},
		cli.ExitConnect: {&client.TLSError{What: "x"}, &client.ConnectError{Server: "s", Err: io.EOF},
			&client.ConnectError{Server: "s", Err: context.DeadlineExceeded}, refused(protocol.CodeLimit),
			refused(protocol.CodeUnsupported)},
		cli.ExitTimeout: {client.ErrTimeout, context.DeadlineExceeded, rejected(protocol.CodeTimeout),
			rejected(protocol.CodeNotCaughtUp), &client.UnknownOutcomeError{Op: "publish", Err: client.ErrTimeout}},
		cli.ExitNoQuorum: {client.ErrNoQuorum, rejected(protocol.CodeNoQuorum), rejected(protocol.CodeNotLeader),
			refused(protocol.CodeNoQuorum), &client.UnknownOutcomeError{Op: "publish", Err: client.ErrNoQuorum}},
		cli.ExitStorage: {&cli.ExitError{Code: cli.ExitStorage, Err: nil}},
	} {
		for _, err := range list {
			if got := cli.ExitCode(t.Context(), err); got != want {
				t.Errorf("%v: exit code %d, want %d", err, got, want)
			}
			if err == nil {
				continue
			}
			if got := cli.ExitCode(t.Context(), fmt.Errorf("do: %w", err)); got != want {
				t.Errorf("wrapped %v: exit code %d, want %d", err, got, want)
			}
		}
	}

	stopped, stop := context.WithCancel(t.Context())
	stop()
	if got := cli.ExitCode(stopped, context.Canceled); got != cli.ExitInterrupt {
		t.Errorf("interrupted: exit code %d", got)
	}
}

// TestExitCodesAreDocumented checks that docs/reference/cli.md and the help describe each exit code.
func TestExitCodesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/cli.md")
	if err != nil {
		t.Fatal(err)
	}

	var help strings.Builder
	a := &cli.App{Stdin: strings.NewReader(""), Stdout: &help, Stderr: io.Discard, Env: func(string) string {
		return ""
	}}
	if code := run(t.Context(), a, []string{"--help"}); code != cli.ExitOK {
		t.Fatalf("help: exit code %d", code)
	}

	for _, code := range []int{cli.ExitOK, cli.ExitFailure, cli.ExitUsage, cli.ExitNotFound, cli.ExitDenied,
		cli.ExitConnect, cli.ExitTimeout, cli.ExitNoQuorum, cli.ExitRaftLog, cli.ExitStorage, cli.ExitStalled,
		cli.ExitStuck, cli.ExitUnreadable, cli.ExitFull, cli.ExitRemoved, cli.ExitNewer, cli.ExitConfig,
		cli.ExitInterrupt} {
		if !strings.Contains(string(page), fmt.Sprintf("\n| %d | ", code)) {
			t.Errorf("docs/reference/cli.md says nothing of exit code %d", code)
		}
		if ownEnd := code >= cli.ExitRaftLog && code <= cli.ExitConfig; ownEnd && strings.Contains(help.String(),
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
		if cmd.ProcessState.ExitCode() != cli.ExitInterrupt {
			t.Errorf("%s: exit code %d, %v; it said:\n%s", name, cmd.ProcessState.ExitCode(), waitErr, &said)
		}
	}
}
