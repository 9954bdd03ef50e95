package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDocumentedCommands runs all commands of docs/reference/cli.md in order.
func TestDocumentedCommands(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	w := newPageCommands(t)
	w.broker, _ = w.dev()
	w.step("waxwing topic create orders.old --queue")
	w.step("waxwing group create orders.old orders.movers")
	w.step("waxwing topic create orders.new")

	var out strings.Builder
	for _, block := range blocksOf(t, "docs/reference/cli.md") {
		for _, line := range block.script() {
			out.WriteString(w.step(line))
		}
	}

	if !strings.Contains(out.String(), `"key":"42"`) {
		t.Errorf("no command shows the published record:\n%s", &out)
	}
}

// TestEverydayCommands sets up a broker with its own CA, and runs most commands against it with typical flags.
func TestEverydayCommands(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	script, scriptErr := os.ReadFile("testdata/commands.txt")
	policy, policyErr := os.ReadFile("testdata/commands-policy.yaml")
	if scriptErr != nil || policyErr != nil {
		t.Fatal(scriptErr, policyErr)
	}

	w := newPageCommands(t)
	w.write("policy.yaml", string(policy))
	w.write("app.log", "a line\nanother\n")
	w.write("order.json", `{"total":3}`)
	w.write("bookings.jsonl", `{"topic":"orders.eu","body":"minus 5"}`+"\n"+`{"topic":"orders.log","body":"plus 5"}`)
	for line := range strings.Lines(string(script)) {
		if !strings.HasPrefix(line, "#") {
			w.step(strings.TrimSpace(line))
		}
	}
}
