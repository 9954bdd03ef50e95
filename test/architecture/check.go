package architecture

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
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
	test := strings.HasSuffix(file, "_test.go") || isTestPackage(dir)
	for _, spec := range src.Imports {
		path, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue
		}
		if to, ok := strings.CutPrefix(path, Module+"/"); ok {
			problems = append(problems, checkLayers(file, here, to, test)...)
		}
	}

	return problems
}

// isTestPackage reports whether a folder holds test helpers (identitytest, brokertest).
func isTestPackage(dir string) bool {
	return strings.HasSuffix(dir, "test")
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
