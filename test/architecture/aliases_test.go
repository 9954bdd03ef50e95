package architecture_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/architecture"
)

// TestAliasesLinkToTheirFields: go doc and pkg.go.dev show neither the fields nor the methods of an alias, so its
// comment must lead to them.
func TestAliasesLinkToTheirFields(t *testing.T) {
	client := documentation(t, "client")

	aliases := 0
	for _, declared := range client.Types {
		spec := declared.Decl.Specs[0].(*ast.TypeSpec)
		if !spec.Assign.IsValid() {
			continue
		}
		aliases++

		// A name in brackets that does not resolve stays plain text, so the test reads the rendered page.
		target := types.ExprString(spec.Type)
		if page := string(client.HTML(declared.Doc)); !strings.Contains(page, ">"+target+"</a>") {
			t.Errorf("the comment of client.%s is %q, want a link [%s] in it", declared.Name, declared.Doc, target)
		}
	}

	if aliases == 0 {
		t.Error("the test sees no alias in the package client")
	}
}

// documentation returns the exported declarations of the package in dir, with their comments.
func documentation(t *testing.T, dir string) *doc.Package {
	t.Helper()

	positions := token.NewFileSet()
	var sources []*ast.File
	for name, text := range files(t, dir+"/*.go") {
		if path.Dir(name) != dir || strings.HasSuffix(name, "_test.go") {
			continue
		}

		source, err := parser.ParseFile(positions, name, text, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		sources = append(sources, source)
	}

	pkg, err := doc.NewFromFiles(positions, sources, path.Join(architecture.Module, dir))
	if err != nil {
		t.Fatal(err)
	}
	return pkg
}
