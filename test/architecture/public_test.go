package architecture_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestFewPackagesCanBeImported: what can be imported cannot change after a release, so new packages are internal.
func TestFewPackagesCanBeImported(t *testing.T) {
	suite.Need(t, suite.Check)
	out, err := exec.Command("go", "list", "-C", root, "-find", "-f",
		`{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./...").Output()
	if err != nil {
		t.Fatal(err)
	}

	hidden := regexp.MustCompile(`/internal/|/waxwing/(test|examples)/`)
	var public []string
	for path := range strings.FieldsSeq(string(out)) {
		if !hidden.MatchString(path) {
			public = append(public, path)
		}
	}

	if len(public) < 4 || len(public) > 20 {
		t.Errorf("%d packages can be imported, want at most 20: %v", len(public), public)
	}
}
