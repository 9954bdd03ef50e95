package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestReadmeUses runs the README's commands that have a prompt. Each must print the words that the README shows.
func TestReadmeUses(t *testing.T) {
	suite.Need(t, suite.Full)
	w := newPageCommands(t)
	words := regexp.MustCompile(`[A-Za-z_]{4,}`)

	for _, block := range blocksOf(t, "README.md") {
		for _, example := range strings.Split("\n"+block.text, "\n$ ")[1:] {
			line, shown, _ := strings.Cut(example, "\n")
			command, _, _ := strings.Cut(line, "#")
			got := w.readmeUse(command)

			for _, word := range words.FindAllString(shown, -1) {
				if !strings.Contains(got, word) {
					t.Errorf("the README shows %q, but %s prints\n%s", word, command, got)
				}
			}
		}
	}
}

// readmeUse runs a command, and returns what a terminal would show.
func (c *pageCommands) readmeUse(command string) string {
	args := strings.Fields(command)

	switch {
	case args[0] == "kill":
		if err := devProcesses(c.t, c.broker)["dev-1"].Kill(); err != nil {
			c.t.Fatal(err)
		}
		return ""
	case args[1] == "dev":
		c.broker, _ = c.dev(args[2:]...)
		return c.broker.AwaitLog("^C stops")
	case args[1] == "sub":
		return c.step(command + " -o pretty")
	case args[1] == "bench":
		return c.step("unset WAXWING_SERVER; " + command + " --msgs 20 --warmup 0s") // It starts its own brokers.
	case args[1] == "cluster":
		// A node that has just started may still be catching up.
		c.step("for try in $(seq 1000); do waxwing cluster status --check && break; done")
	}
	return c.step(command + " -o table")
}
