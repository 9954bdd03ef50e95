package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	gettingStarted = "docs/guides/getting-started.md"
	tutorialAdmin  = "spiffe://example.org/client/admin"
	tutorialServer = "localhost:7420"
)

// TestTutorial follows the tutorial to its end, including the cleanup.
func TestTutorial(t *testing.T) {
	suite.Need(t, suite.Full)
	w := afterTutorial(t)
	w.step("waxwing cluster status --check")
	w.step("waxwing policy diff -f tutorial/admin/policy.yaml")

	if err := w.broker.Stop(t.Context()); err != nil {
		t.Errorf("stop: %v", err)
	}
	for _, line := range blockWith(t, gettingStarted, "$ rm ").script() {
		w.step(line)
	}
	if _, err := os.Stat(w.path("tutorial")); !os.IsNotExist(err) {
		t.Errorf("the cleanup has left the directory: %v", err)
	}
}

// afterTutorial runs the tutorial's steps and checks their output. It returns the shell in the state from which the
// other guides start.
func afterTutorial(t *testing.T) *pageCommands {
	t.Helper()
	w := newPageCommands(t)
	cleanup := blockWith(t, gettingStarted, "$ rm ")

	for _, block := range blocksOf(t, gettingStarted) {
		if block == cleanup {
			continue
		}
		if block.language == "yaml" {
			const policy = "tutorial/admin/policy.yaml"
			w.write(policy, string(w.read(policy))+block.text)
			continue
		}

		joined := strings.ReplaceAll(block.text, "\\\n", "")
		for _, example := range strings.Split("\n"+joined, "\n$ ")[1:] {
			line, shown, _ := strings.Cut(example, "\n")
			got := w.tutorialStep(line)
			if shown != "" && !matchesShown(shown, got) {
				t.Errorf("%s prints\n%s\nbut the tutorial shows\n%s", line, got, shown)
			}
			if t.Failed() {
				t.FailNow() // A later step might wait forever.
			}
		}
	}
	return w
}

var shellAssignment = regexp.MustCompile(`^(?:export )?(\w+)=("[^"]*"|\$\(.*\))$`)

// tutorialStep runs one command, and returns what a terminal would show.
func (c *pageCommands) tutorialStep(line string) string {
	c.t.Helper()
	if config, ok := strings.CutPrefix(line, "waxwing serve -c "); ok {
		c.serveTutorial(config)
		return c.broker.AwaitLog("serving")
	}

	// Each command runs in a shell of its own, so the variables are kept here.
	if m := shellAssignment.FindStringSubmatch(line); m != nil {
		out := c.shell(line+`; printf %s "$`+m[1]+`" >value`, cmdtest.ExitOK)
		c.exported = append(c.exported, m[1]+"="+string(c.read("value")))
		return out
	}

	command, _, _ := strings.Cut(line, "#")
	if c.broker != nil {
		command = strings.Replace(command, "--server localhost", "--server "+c.broker.Ready.Client, 1)
	}
	format := "table"
	if strings.Contains(command, "waxwing sub ") {
		format = "pretty"
	}
	return c.shell(command+" -o "+format, expected(line))
}

// serveTutorial starts the tutorial's broker on free ports, because tests run side by side.
func (c *pageCommands) serveTutorial(config string) {
	c.t.Helper()
	c.write(config, strings.Replace(string(c.read(config)), `advertise: {client: "`+tutorialServer+`"}`, "", 1))
	c.serveWith(config)

	const contexts = "tutorial/admin/contexts.json"
	c.write(contexts, strings.Replace(string(c.read(contexts)), tutorialServer, c.broker.Ready.Client, 1))
}

// matchesShown reports whether a command's output is what a page shows, where "..." stands for any text. It ignores
// the amount of white space, which depends on the widths of columns.
func matchesShown(shown, got string) bool {
	pattern := regexp.QuoteMeta(strings.Join(strings.Fields(shown), " "))
	pattern = regexp.MustCompile(` ?(\\\.){3} ?`).ReplaceAllString(pattern, ".*")
	return regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(strings.Fields(got), " "))
}

func TestMatchesShown(t *testing.T) {
	const got = "NAME  LAG\njobs  1.5\n"
	for shown, want := range map[string]bool{
		"NAME LAG\njobs 1.5":  true,
		"...\njobs ...\n...":  true,
		"... NAME ... 1.5":    true,
		"NAME LAG":            false,
		"jobs ...":            false,
		"... jobs ... NAME":   false,
		"NAME LAG\njobs 1..5": false,
		"N.ME ...":            false,
	} {
		if matchesShown(shown, got) != want {
			t.Errorf("matchesShown(%q) = %t, want %t", shown, !want, want)
		}
	}
}
