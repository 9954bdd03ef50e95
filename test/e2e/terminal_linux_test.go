package e2e

import (
	"io"
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestListsKeepOneLineForEachRow(t *testing.T) {
	suite.Need(t, suite.Check)
	const columns = 80

	p, _ := startWithJobs(t, 1)
	long := strings.Repeat("long.", 20) + "name"
	for _, command := range []string{"topic create LONG", "group create LONG --topic LONG", "pub LONG later --delay 1h",
		"revoke add --serial 1f --issuer CN=LONG --force --reason LONG"} {
		p.inPipe(strings.ReplaceAll(command, "LONG", long))
	}

	for _, command := range []string{"topic ls", "group ls", "group show " + long, "schedule ls", "revoke ls",
		"cluster members", "storage status"} {
		rows := strings.Count(p.inPipe(command), "\n")
		screen := p.atTerminal(columns, command)

		if rows == 0 || len(screen) != 1+rows {
			t.Errorf("%s has %d rows, but shows\n%s", command, rows, strings.Join(screen, "\n"))
		}
		for _, line := range screen {
			if utf8.RuneCountInString(line) > columns {
				t.Errorf("%s: this line is too long: %s", command, line)
			}
		}
	}

	wide := strings.Join(p.atTerminal(columns, "topic ls --wide"), "\n")
	if !strings.Contains(wide, long) || !strings.Contains(wide, "MAX RECORDS") {
		t.Errorf("--wide hides something:\n%s", wide)
	}
}

// atTerminal runs a command, and returns the lines of its results in a terminal of the given width.
func (p *brokerProcess) atTerminal(columns uint16, command string) []string {
	screen, terminal := openTerminal(p.t)
	if err := unix.IoctlSetWinsize(int(terminal.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: columns}); err != nil {
		p.t.Fatal(err)
	}

	if code := p.runAsAdmin(command+" -q", nil, terminal); code != cmdtest.ExitOK {
		p.t.Errorf("%s: got exit code %d", command, code)
	}
	terminal.Close()

	text, _ := io.ReadAll(screen) // A terminal ends with an error.
	return strings.Split(strings.TrimRight(string(text), "\r\n"), "\r\n")
}

// inPipe runs a command, and returns its results.
func (p *brokerProcess) inPipe(command string) string {
	var out strings.Builder
	if code := p.runAsAdmin(command+" -q", nil, &out); code != cmdtest.ExitOK {
		p.t.Fatalf("%s: got exit code %d\n%s", command, code, &out)
	}
	return out.String()
}
