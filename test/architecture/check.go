package architecture

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Check reads every Go file below root and returns one line for each broken rule. It skips nested modules.
func Check(root string) (problems []string, files int, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return enter(root, path, d.Name())
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}

		files++
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}

		src, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return fmt.Errorf("parse %s: %w", rel, err)
		}

		problems = append(problems, checkFile(filepath.ToSlash(rel), src)...)
		return nil
	})
	return problems, files, err
}

// enter skips folders that are not part of the module.
func enter(root, path, name string) error {
	if path == root {
		return nil
	}
	if strings.HasPrefix(name, ".") || name == "testdata" || name == "vendor" {
		return filepath.SkipDir
	}
	if nested, _ := filepath.Glob(filepath.Join(path, "go.mod")); len(nested) > 0 {
		return filepath.SkipDir
	}
	return nil
}

// checkFile applies every rule to one file.
func checkFile(file string, src *ast.File) []string {
	dir := filepath.ToSlash(filepath.Dir(file))
	here, ok := componentOf(dir)
	if !ok {
		return []string{fmt.Sprintf("%s: folder %s has no layer; add it to test/architecture/layers.go",
			file, dir)}
	}

	var problems []string
	if slices.Contains(vague, src.Name.Name) {
		problems = append(problems, fmt.Sprintf("%s: package name %q says nothing", file, src.Name.Name))
	}

	test := strings.HasSuffix(file, "_test.go") || isTestPackage(dir)
	for _, spec := range src.Imports {
		path, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue
		}
		problems = append(problems, checkImport(file, here, path, test)...)
	}

	problems = append(problems, checkSelectors(file, here, src, test)...)
	if !test && allowed(here.path, frontEnds) {
		problems = append(problems, checkFrontEnd(file, src)...)
	}
	return problems
}

// isTestPackage reports whether a folder holds test helpers (identitytest, brokertest).
func isTestPackage(dir string) bool {
	return strings.HasSuffix(dir, "test")
}

// checkImport applies the layers and the owners to one import.
func checkImport(file string, here component, path string, test bool) []string {
	if to, ok := strings.CutPrefix(path, Module+"/"); ok {
		return checkLayers(file, here, to, test)
	}
	if test {
		return nil
	}

	for _, o := range owners {
		if within(path, o.imports) || strings.HasPrefix(path, o.imports+"/v") {
			if !owns(here, o.by) {
				return []string{fmt.Sprintf("%s: imports %s, which only %s may", file, path,
					strings.Join(o.by, ", "))}
			}
		}
	}

	return nil
}

// checkLayers checks that an import goes down. Tests may import higher layers, because they start whole nodes.
func checkLayers(file string, here component, to string, test bool) []string {
	there, ok := componentOf(to)
	if !ok {
		return []string{fmt.Sprintf("%s: imports %s, which has no layer", file, to)}
	}
	if isTestPackage(to) && !test {
		return []string{fmt.Sprintf("%s: imports the test package %s outside a test", file, to)}
	}
	if test {
		return nil
	}

	fromFolder, fromFloor := floorOf(here.path)
	toFolder, toFloor := floorOf(to)
	if fromFolder != toFolder && toFloor >= fromFloor {
		return []string{fmt.Sprintf("%s: imports %s, but %s is not below %s; imports only go down", file, to, toFolder,
			fromFolder)}
	}
	if mayImport(here, there) {
		return nil
	}

	return []string{fmt.Sprintf("%s: %s (layer %v) imports %s (layer %v); imports only go down", file, here.path,
		here.layer, there.path, there.layer)}
}

// checkSelectors finds uses of names that have an owner. In tests only the starters have one.
func checkSelectors(file string, here component, src *ast.File, test bool) []string {
	imported := importNames(src)
	var problems []string
	ast.Inspect(src, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}

		pkg, ok := sel.X.(*ast.Ident)
		if !ok || !imported[pkg.Name] {
			return true
		}

		name := pkg.Name + "." + sel.Sel.Name
		if owners := starters[name]; test && owners != nil && !allowed(file, owners) {
			problems = append(problems, fmt.Sprintf("%s: uses %s; start brokers through %s", file, name, owners[0]))
		}

		for _, s := range selectors {
			if !test && s.name == name && !owns(here, s.components) {
				problems = append(problems, fmt.Sprintf("%s: uses %s, which only %v may", file, name, s.components))
			}
		}
		return true
	})

	return problems
}

// checkFrontEnd finds the ways around package session.
func checkFrontEnd(file string, src *ast.File) (problems []string) {
	ast.Inspect(src, func(n ast.Node) bool {
		var name string
		var back bool
		switch n := n.(type) {
		case *ast.ImportSpec:
			name = strings.TrimPrefix(strings.Trim(n.Path.Value, `"`), Module+"/")
			back = allowed(name, backPackages) && !slices.Contains(valuesOnly, name)
		case *ast.SelectorExpr:
			name = types.ExprString(n)
			back = slices.Contains(backTypes, name) || slices.Contains(backMethods, n.Sel.Name)
		}

		if back {
			problems = append(problems, fmt.Sprintf("%s: uses %s; a front end must ask session.Access", file, name))
		}
		return true
	})
	return problems
}

// importNames are the names under which the file sees its imports.
func importNames(src *ast.File) map[string]bool {
	names := map[string]bool{}
	for _, spec := range src.Imports {
		path, _ := strconv.Unquote(spec.Path.Value)
		name := path[strings.LastIndex(path, "/")+1:]
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = true
	}
	return names
}
