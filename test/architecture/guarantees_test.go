package architecture_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	guaranteesPage  = "docs/reference/guarantees.md"
	guaranteesTable = "test/architecture/testdata/guarantees.tsv"
)

var (
	// noStatement matches the introduction of a page, a heading, and the head of a table.
	noStatement = regexp.MustCompile(`\A(?s:.*?)\n## .*|(?m)^#.*|^\|.*\n\|-.*`)

	// statementStart matches what begins a paragraph, a bullet or a table row.
	statementStart = regexp.MustCompile(`\n(\n|- |\| )`)
)

// TestEveryGuaranteeHasATest keeps the page, the table and the tests in step. Whether a test proves its quote is a
// matter for review.
func TestEveryGuaranteeHasATest(t *testing.T) {
	statements := statementsOf(readText(t, filepath.Join(root, guaranteesPage)))
	quoted := map[string]bool{}

	for line := range strings.SplitSeq(readText(t, filepath.Join(root, guaranteesTable)), "\n") {
		if line == "" || strings.HasPrefix(line, "# ") {
			continue
		}
		quote, tests, _ := strings.Cut(line, "\t")

		// A quote that matched several statements would hide a new one that has no test.
		matches := slices.DeleteFunc(slices.Clone(statements), func(s string) bool { return !strings.Contains(s, quote) })
		if len(matches) == 1 {
			quoted[matches[0]] = true
		} else {
			t.Errorf("%s has %q in %d places, want 1; update %s", guaranteesPage, quote, len(matches), guaranteesTable)
		}

		for test := range strings.SplitSeq(tests, " ") {
			if test != "-" && !testExists(t, test) {
				t.Errorf("%s: the test %q of %q does not exist", guaranteesTable, test, quote)
			}
		}
	}

	for _, statement := range statements {
		if !quoted[statement] {
			t.Errorf("%s names no test for: %s", guaranteesTable, statement)
		}
	}
}

// statementsOf returns the paragraphs, bullets and table rows of a page, each on one line.
func statementsOf(page string) (statements []string) {
	page = noStatement.ReplaceAllString(page, "")
	for _, text := range statementStart.Split(page, -1) {
		if words := strings.Fields(text); len(words) > 0 {
			statements = append(statements, strings.Join(words, " "))
		}
	}
	return statements
}

// testExists looks for a test such as cluster/state.TestScenarios. It reads the source, because listing the tests of a
// package would compile it.
func testExists(t *testing.T, test string) bool {
	dir, name, _ := strings.Cut(test, ".")
	paths, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}

	return slices.ContainsFunc(paths, func(path string) bool {
		return strings.Contains(readText(t, path), "\nfunc "+name+"(t *testing.T)")
	})
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
