package mutant_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/mutant"
)

const root = "../.."

func load(t *testing.T) []mutant.Mutant {
	t.Helper()
	list, err := mutant.Load(filepath.Join(root, "testdata", "mutants"))
	if err != nil {
		t.Fatal(err)
	}
	if len(list) < 15 {
		t.Fatalf("%d mutants, want 15 and more", len(list))
	}
	return list
}

// TestMutantPatchesApply: every planted fault still fits the code, and names a test that exists and runs in its suite.
//
// Catalogue: S-03.
func TestMutantPatchesApply(t *testing.T) {
	suite.Need(t, suite.Check)
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		t.Skipf("S-03: this is not a working copy of git: %v", err)
	}
	for _, m := range load(t) {
		if err := m.Applies(t.Context(), root); err != nil {
			t.Errorf("make the patch anew: %v", err)
		}

		name, _, _ := strings.Cut(m.Test, "/")
		source := testSource(t, m.Package, name)
		if source == "" {
			t.Errorf("%s: %s has no %s", m.File, m.Package, m.Test)
		}
		if m.Suite == "" && laterSuite.MatchString(source) {
			t.Errorf("%s: %s is skipped in the check suite; add the line \"Suite: full\"", m.File, name)
		}
	}
}

var laterSuite = regexp.MustCompile(`\n\tsuite\.Need\(t, suite\.(Full|Nightly)`)

// testSource returns the body of a test function, or "".
func testSource(t *testing.T, dir, test string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range names {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, rest, found := strings.Cut(string(b), "func "+test+"(t *testing.T)"); found {
			body, _, _ := strings.Cut(rest, "\n}\n")
			return body
		}
	}

	return ""
}

// TestMutantsTurnTheirTestsRed plants each fault and demands that its test fails. `make mutants` runs it and shows the
// table.
//
// Catalogue: S-03.
func TestMutantsTurnTheirTestsRed(t *testing.T) {
	suite.Need(t, suite.Nightly, "S-03")
	list := load(t)
	runner := mutant.Runner{Root: root, Dir: t.TempDir()}
	var table strings.Builder
	for _, m := range list {
		t.Run(strings.TrimSuffix(m.File, ".patch"), func(t *testing.T) {
			result := "red"
			if err := runner.Check(t.Context(), &m); err != nil {
				result = "NOT CAUGHT"
				t.Error(err)
			}
			fmt.Fprintf(&table, "%-10s  %-12s  %-58s  %s\n", result, m.Rows, m.Package+" "+m.Test, m.Fault)
		})
	}

	t.Logf("the test that answers for each planted fault:\n%s", table.String())
}

// TestJudge: only a failure of the named test counts.
func TestJudge(t *testing.T) {
	failed := fmt.Errorf("exit status 1")
	m := mutant.Mutant{Package: "./x", Test: "TestX/case", Signal: "SIGBUS"}
	for name, c := range map[string]struct {
		out  string
		err  error
		want mutant.Verdict
	}{
		"passes":         {"--- PASS: TestX (0.00s)\n    --- PASS: TestX/case (0.00s)\nok\n", nil, mutant.Green},
		"fails":          {"--- FAIL: TestX (0.00s)\n    --- FAIL: TestX/case (0.00s)\nFAIL\n", failed, mutant.Red},
		"another fails":  {"--- FAIL: TestX (0.00s)\n    --- FAIL: TestX/cases (0.00s)\nFAIL\n", failed, mutant.Broken},
		"panics":         {"    --- FAIL: TestX/case (0.00s)\npanic: oh\nFAIL\n", failed, mutant.Broken},
		"its signal":     {"fatal error: fault\n[signal SIGBUS: bus error]\n", failed, mutant.Red},
		"another signal": {"fatal error: fault\n[signal SIGSEGV: violation]\n", failed, mutant.Broken},
		"does not build": {"FAIL\tx [build failed]\nFAIL\n", failed, mutant.Broken},
		"is not there":   {"testing: warning: no tests to run\nPASS\n", nil, mutant.Missing},
		"is skipped":     {"    --- SKIP: TestX/case (0.00s)\nok\n", nil, mutant.Skipped},
	} {
		if got := m.Judge(c.out, c.err); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
