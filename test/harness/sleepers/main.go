// Command sleepers prints the tests of a package that can sleep in virtual time, one on each line. Usage:
//
//	sleepers FOLDER
//
// There are many ways to wait, so it lists every test that uses package synctest, itself or through a helper of its
// package. Helpers are matched by name alone, so the list may have too many tests.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "sleepers:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 1 {
		return fmt.Errorf("got the arguments %q; name the folder of one package", args)
	}

	own, err := readUses(filepath.Join(args[0], "*_test.go"))
	if err != nil {
		return err
	}

	sleeping := map[string]bool{"synctest": true}
	own.addUsers(sleeping)

	for _, name := range slices.Sorted(maps.Keys(own)) {
		if sleeping[name] && strings.HasPrefix(name, "Test") && name != "TestMain" {
			fmt.Println(name)
		}
	}
	return nil
}

// uses lists, for the name of each function, method and package variable, the names that its declaration mentions.
type uses map[string][]string

// readUses reads the Go files that match a pattern.
func readUses(pattern string) (uses, error) {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		return nil, err
	}

	u := uses{}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}

		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				u.add(n.Name.Name, n)
			case *ast.ValueSpec: // A table of cases may hold functions.
				for _, name := range n.Names {
					u.add(name.Name, n)
				}
			default:
				return true
			}
			return false
		})
	}
	return u, nil
}

func (u uses) add(name string, declaration ast.Node) {
	for n := range ast.Preorder(declaration) {
		if mentioned, ok := n.(*ast.Ident); ok {
			u[name] = append(u[name], mentioned.Name)
		}
	}
}

// addUsers adds to a set of names all those that use one of them, directly or not.
func (u uses) addUsers(set map[string]bool) {
	for before := 0; len(set) > before; {
		before = len(set)
		for name, mentioned := range u {
			if slices.ContainsFunc(mentioned, func(m string) bool { return set[m] }) {
				set[name] = true
			}
		}
	}
}
