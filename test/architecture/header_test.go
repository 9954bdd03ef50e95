package architecture_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestNoHeaderHidesASideEffect looks at every if and switch, also in tests and in nested modules.
func TestNoHeaderHidesASideEffect(t *testing.T) {
	suite.Need(t, suite.Check)
	for path, text := range files(t, "*.go") {
		for _, position := range hiddenEffects(t, path, text) {
			t.Errorf("%s: this statement hides in a header; give it a line of its own", position)
		}
	}
}

func TestHiddenSideEffectsAreRecognised(t *testing.T) {
	for statement, hidden := range map[string]bool{
		"if stop(); done {}":                  true,
		"if a {} else if stop(); done {}":     true,
		"if n++; n > 1 {}":                    true,
		"if n += 2; n > 1 {}":                 true,
		"if c <- 1; done {}":                  true,
		"if k.owner = nil; done {}":           true,
		"if k.n = f(); k.n > 1 {}":            true,
		"if n := f(); k.n > 1 {}":             true,
		"if n, err = 0, f(); err != nil {}":   true,
		"switch stop(); {}":                   true,
		"if done {}":                          false,
		"if err := f(); err != nil {}":        false,
		"if k.file, err = f(); err != nil {}": false,
		"switch n := f(); { case n > 1: }":    false,
	} {
		found := hiddenEffects(t, "x.go", "package x; func _() { "+statement+" }")
		if got := len(found) > 0; got != hidden {
			t.Errorf("%s: reported is %t, want %t", statement, got, hidden)
		}
	}
}

// hiddenEffects returns the positions of the statements in headers that do more than prepare the condition.
func hiddenEffects(t *testing.T, path, text string) (found []token.Position) {
	fset := token.NewFileSet()
	src, err := parser.ParseFile(fset, path, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	for node := range ast.Preorder(src) {
		switch s := node.(type) {
		case *ast.IfStmt:
			if s.Init != nil && !prepares(s.Init, s.Cond) {
				found = append(found, fset.Position(s.Init.Pos()))
			}
		case *ast.SwitchStmt:
			if s.Init != nil && !declares(s.Init) {
				found = append(found, fset.Position(s.Init.Pos()))
			}
		}
	}

	return found
}

func declares(statement ast.Stmt) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	return ok && assignment.Tok == token.DEFINE
}

// prepares reports whether a statement declares variables, or assigns the results of one expression, and the condition
// tests one of these variables.
func prepares(statement ast.Stmt, condition ast.Expr) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok {
		return false
	}

	assignsResults := assignment.Tok == token.ASSIGN && len(assignment.Rhs) == 1
	if !declares(statement) && !assignsResults {
		return false
	}

	for _, target := range assignment.Lhs {
		if variable, ok := target.(*ast.Ident); ok && uses(condition, variable.Name) {
			return true
		}
	}
	return false
}

// uses reports whether an expression names a variable. A field of the same name does not count.
func uses(expression ast.Expr, variable string) bool {
	fields := map[*ast.Ident]bool{}
	for node := range ast.Preorder(expression) {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			fields[n.Sel] = true
		case *ast.Ident:
			if n.Name == variable && !fields[n] {
				return true
			}
		}
	}
	return false
}
