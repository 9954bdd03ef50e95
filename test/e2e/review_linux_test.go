package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// openTerminal returns the two ends of a new terminal.
func openTerminal(t *testing.T) (keyboard, input *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keyboard.Close() })

	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}

	input, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { input.Close() })

	return keyboard, input
}

// watchedScreen keeps a command's output, and calls onQuestion when the command asks.
type watchedScreen struct {
	text       string
	onQuestion func()
}

func (s *watchedScreen) Write(b []byte) (int, error) {
	s.text += string(b)
	if strings.HasSuffix(s.text, "[y/N] ") {
		s.onQuestion()
	}
	return len(b), nil
}

func TestInterruptEndsAQuestion(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	_, input := openTerminal(t)
	screen := &watchedScreen{onQuestion: interrupt}
	env := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir()}
	a := &cmdtest.App{Stdin: input, Stdout: screen, Stderr: screen, Env: func(key string) string { return env[key] }}

	reset := []string{"revoke", "reset", "--data-dir", t.TempDir(), "--node-id", "n1", "--since", "1h"}
	code := cmdtest.Run(ctx, a, reset)
	if code != cmdtest.ExitInterrupt {
		t.Errorf("got exit code %d, want %d\n%s", code, cmdtest.ExitInterrupt, screen.text)
	}
}

func TestOlderPolicyFileAsksAtATerminal(t *testing.T) {
	suite.Need(t, suite.Full)
	const current = "bindings:\n- {identity: 'spiffe://site.example/client/ops', allow: [{verbs: [admin]}]}\n"
	const older = current + "- {identity: 'cn:intern', allow: [{verbs: [backup]}]}\n"
	const concurrent = current + "# by another admin\n"

	s := newBrokerProcess(t)
	s.start()
	s.write("older.yaml", []byte(older))
	s.write("manifest.yaml", []byte("policy: {file: older.yaml}"))

	policy := admin.New(s.dial("ops")).Policy()
	get := func() admin.PolicyDocument {
		d, err := policy.Get(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	set := func(text string) {
		_, err := policy.Apply(t.Context(), admin.PolicyChange{Document: []byte(text), Expect: get().Version})
		if err != nil {
			t.Fatal(err)
		}
	}

	keyboard, input := openTerminal(t)
	files := s.ClientFiles("ops")
	env := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir(), "WAXWING_SERVER": s.process().Ready.Client,
		"WAXWING_CERT": files.Cert, "WAXWING_KEY": files.Key, "WAXWING_CA": files.CA, "WAXWING_TIMEOUT": "2m"}

	for _, command := range []string{"policy apply -f " + s.path("older.yaml"), "apply -f " + s.path("manifest.yaml")} {
		for _, c := range []struct {
			flag, answer string
			code         int
			inForce      string
		}{
			{"-q", "", cmdtest.ExitFailure, current},
			{"", "y", cmdtest.ExitOK, older},
			{"", "y", cmdtest.ExitFailure, concurrent},
			{"-y", "n", cmdtest.ExitOK, older},
			{"--no-input", "n", cmdtest.ExitOK, older},
		} {
			set(current)
			screen := &watchedScreen{onQuestion: func() {
				if c.inForce == concurrent {
					set(concurrent)
				}
				fmt.Fprintln(keyboard, c.answer)
			}}

			a := &cmdtest.App{Stdin: input, Stdout: screen, Stderr: screen, Env: func(key string) string { return env[key] }}
			code := cmdtest.Run(t.Context(), a, strings.Fields(command+" "+c.flag))

			inForce := get().Document
			if code != c.code || inForce != c.inForce || !strings.Contains(screen.text, "+ cn:intern is now allowed: backup") {
				t.Errorf("%s: got exit code %d and %q, want %+v\n%s", command, code, inForce, c, screen.text)
			}
		}
	}
}
