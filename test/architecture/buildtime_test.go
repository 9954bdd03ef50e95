package architecture_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/architecture"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// If a package has tests inside it, go test compiles a second version of it. It then also compiles every package again
// that these tests import, and that imports the package. With a broker among them, that takes about a minute.
func TestTestsCompileLittleAgain(t *testing.T) {
	const packagesMax = 3

	// Each line is "TESTED PACKAGE [TESTED.test]".
	again := map[string][]string{}
	for _, line := range listWithTests(t, `{{if .ForTest}}{{.ForTest}} {{.ImportPath}}{{end}}`) {
		words := strings.Fields(line)
		tested, compiled := words[0], words[1]
		if strings.TrimSuffix(compiled, "_test") != tested {
			again[tested] = append(again[tested], compiled)
		}
	}

	for tested, packages := range again {
		if len(packages) > packagesMax || slices.Contains(packages, "broker/node") {
			t.Errorf("the tests inside %s make go test compile %v again; move the tests that import these to a folder "+
				"named integration", tested, packages)
		}
	}

	// The tests of identity need a CA, which imports identity.
	if !slices.Contains(again["identity"], "identity/ca") {
		t.Errorf("got %v, want identity/ca among the packages for identity", again)
	}
}

// Each test program with a whole broker takes seconds to link.
func TestFewTestProgramsLinkTheBroker(t *testing.T) {
	const programsMax = 18

	format := `{{range .Deps}}{{if eq . "` + architecture.Module + `/broker/node"}}{{$.ImportPath}}{{end}}{{end}}`
	programs := slices.DeleteFunc(listWithTests(t, format), func(p string) bool { return !strings.HasSuffix(p, ".test") })

	if len(programs) == 0 || len(programs) > programsMax {
		t.Errorf("%d test programs link the broker, want at most %d; add new tests to one of them: %v", len(programs),
			programsMax, programs)
	}
}

// listWithTests returns the lines that go list prints for all that go test compiles, without the path of our module.
func listWithTests(t *testing.T, format string) []string {
	t.Helper()
	suite.Need(t, suite.Check)

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", "list", "-C", root, "-test", "-deps", "-f", format, "./...")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err, &stderr)
	}

	text := strings.ReplaceAll(string(out), architecture.Module+"/", "")
	return strings.Split(strings.TrimSpace(text), "\n")
}
