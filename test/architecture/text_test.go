package architecture_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// reference is a Go file in a document, from the root of the project or beside the document, and names that it
// contains: `policy/rule.go` `Rule`, `match`.
var reference = regexp.MustCompile("`([a-z][\\w-]*/[\\w./-]+\\.go)`((?:,? `\\w+`)*)")

const root = "../.."

// files yields the path and the text of each file of the project that matches a pattern of git.
func files(t *testing.T, pattern string) iter.Seq2[string, string] {
	t.Helper()
	list, err := exec.Command("git", "-C", root, "ls-files", pattern).Output()
	if err != nil {
		t.Skip("not a git copy: ", err)
	}

	return func(yield func(string, string) bool) {
		for path := range strings.FieldsSeq(string(list)) {
			text, err := os.ReadFile(filepath.Join(root, path))
			if err != nil {
				t.Fatal(err)
			}
			if !yield(path, string(text)) {
				return
			}
		}
	}
}

// TestNothingLinksToPrivateFunctions: such a link still builds after the function has changed its signature.
func TestNothingLinksToPrivateFunctions(t *testing.T) {
	for path, text := range files(t, "*.go") {
		if strings.Contains(text, "\n//go:linkname") {
			t.Errorf("%s uses go:linkname; call only the public API of a library", path)
		}
	}
}

// TestTypeScriptHasNoCircularImports also counts the imports of types, which the compiler allows in a circle.
func TestTypeScriptHasNoCircularImports(t *testing.T) {
	ownImport := regexp.MustCompile(`from "\./(\w+)\.js"`)
	imports := map[string][]string{}
	for path, text := range files(t, "client/typescript/src/*.ts") {
		name := strings.TrimSuffix(filepath.Base(path), ".ts")
		for _, match := range ownImport.FindAllStringSubmatch(text, -1) {
			imports[name] = append(imports[name], match[1])
		}
	}
	if len(imports) < 20 {
		t.Fatalf("only %d files with imports were found", len(imports))
	}

	// A file is in no circle if all that it imports is in none. Remove such files until nothing changes.
	isLeft := func(name string) bool { return imports[name] != nil }
	for before := 0; before != len(imports); {
		before = len(imports)
		for name, list := range imports {
			if !slices.ContainsFunc(list, isLeft) {
				delete(imports, name)
			}
		}
	}

	if len(imports) > 0 {
		t.Errorf("these files are in a circle of imports, or import one: %s", slices.Sorted(maps.Keys(imports)))
	}
}

// mentioned is a name of Go code in a comment, such as readLoop or ErrClosed, but not a part of a path.
var mentioned = regexp.MustCompile(`(?:^|[^\w/.])([a-z]+[A-Z]\w*|Err[A-Z]\w*)`)

// TestCommentsNameWhatExists: every name in a comment exists in the code. This finds outdated and misspelt names.
func TestCommentsNameWhatExists(t *testing.T) {
	suite.Need(t, suite.Check)
	names, comments := map[string]bool{}, map[string]string{} // by position
	fset := token.NewFileSet()
	for path, text := range files(t, "*.go") {
		src, err := parser.ParseFile(fset, path, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		ast.Inspect(src, func(n ast.Node) bool {
			if i, ok := n.(*ast.Ident); ok {
				names[i.Name] = true
			}
			return true
		})

		for _, c := range src.Comments {
			comments[fset.Position(c.Pos()).String()] = c.Text()
		}
	}

	seen := 0
	for at, text := range comments {
		for _, m := range mentioned.FindAllStringSubmatch(text, -1) {
			seen++
			if !names[m[1]] {
				t.Errorf("%s: there is no %s", at, m[1])
			}
		}
	}

	if seen < 500 {
		t.Errorf("only %d names found", seen)
	}
}

// TestDocumentsNameWhatExists: each Go file that a document names exists, and has the names that follow it.
func TestDocumentsNameWhatExists(t *testing.T) {
	seen := 0
	for document, text := range files(t, "*.md") {
		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			seen++
			code, err := os.ReadFile(filepath.Join(root, m[1]))
			if err != nil {
				code, err = os.ReadFile(filepath.Join(root, filepath.Dir(document), m[1]))
			}
			if err != nil {
				t.Errorf("%s names %s: %v", document, m[1], err)
				continue
			}

			for _, name := range strings.FieldsFunc(m[2], func(r rune) bool { return strings.ContainsRune("`, ", r) }) {
				if !regexp.MustCompile(`\b` + name + `\b`).Match(code) {
					t.Errorf("%s: there is no %s in %s", document, name, m[1])
				}
			}
		}
	}

	if seen < 50 {
		t.Errorf("only %d references found", seen)
	}
}
