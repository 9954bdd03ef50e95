package e2e

import (
	"bufio"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestATerminalShowsThatACommandWaits(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.start()

	files := s.ClientFiles("ops")
	env := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir(), "WAXWING_SERVER": s.process().Ready.Client,
		"WAXWING_CERT": files.Cert, "WAXWING_KEY": files.Key, "WAXWING_CA": files.CA, "WAXWING_TIMEOUT": "30s"}

	keyboard, terminal := openTerminal(t)
	getenv := func(key string) string { return env[key] }
	a := &cmdtest.App{Stdin: terminal, Stdout: terminal, Stderr: terminal, Env: getenv}

	signal := func(signal syscall.Signal) {
		if err := s.process().Signal(signal); err != nil {
			t.Fatal(err)
		}
	}

	freeze := func() {
		signal(syscall.SIGSTOP)
		if err := unix.Waitid(unix.P_PID, s.process().PID(), &unix.Siginfo{}, unix.WSTOPPED, nil); err != nil {
			t.Fatal(err)
		}
	}

	screen := bufio.NewReader(keyboard)
	await := func(text string) {
		shown := ""
		for !strings.HasSuffix(shown, text) {
			b, err := screen.ReadByte()
			if err != nil {
				t.Fatalf("the terminal shows %q, want %q: %v", shown, text, err)
			}
			shown += string(b)
		}
	}

	freeze()
	code := make(chan int, 1)
	go func() {
		defer terminal.Close() // This ends a wait for text that never comes.
		code <- cmdtest.Run(t.Context(), a, []string{"cluster", "finalize-upgrade", "4"})
	}()

	await("s] connecting")
	signal(syscall.SIGCONT)
	await("[y/N] ")

	freeze()
	if _, err := fmt.Fprintln(keyboard, "y"); err != nil {
		t.Fatal(err)
	}
	await("s] waiting for the cluster")
	signal(syscall.SIGCONT)

	// The line is erased before the result.
	await(" \rthe cluster version is 4")
	if got := <-code; got != cmdtest.ExitOK {
		t.Errorf("got exit code %d", got)
	}
}
