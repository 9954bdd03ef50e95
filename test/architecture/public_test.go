package architecture_test

import (
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"
)

// unstable is the sentence in the comment of each package that can be imported, but is not promised.
const unstable = "This package is not part of the stable API, and may change in any release"

func TestPackagesSayWhetherTheyArePromised(t *testing.T) {
	comments := map[string]string{}
	for name, text := range files(t, "*.go") {
		dir := path.Dir(name)
		if strings.HasSuffix(name, "_test.go") || notImportable.MatchString(dir) {
			continue
		}

		src, err := parser.ParseFile(token.NewFileSet(), name, text, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if src.Name.Name != "main" {
			comments[dir] += src.Doc.Text()
		}
	}

	if comments["client"] == "" {
		t.Fatal("the test does not see the package client")
	}
	for dir, comment := range comments {
		promised := dir == "client" || dir == "client/admin" || dir == "waxwingtest"
		if says := strings.Contains(comment, unstable); says == promised {
			t.Errorf("%s: promised is %v, and it is %v that its comment says %q", dir, promised, says, unstable)
		}
	}
}

// notImportable also matches contrib, whose modules follow the libraries that they adapt.
var notImportable = regexp.MustCompile(`(^|/)(internal|testdata|contrib)(/|$)`)
