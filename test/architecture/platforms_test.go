package architecture_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestOtherPlatforms type-checks our code for the platforms of `make cross`, and the module bench/peers. That takes
// seconds, where compiling all dependencies takes minutes.
func TestOtherPlatforms(t *testing.T) {
	suite.Need(t, suite.Full)
	if suite.RaceDetector() {
		t.Skip("WAXWING_SUITE=full runs this test without the race detector")
	}

	for _, p := range []struct {
		os, arch, target string
		supported        bool
	}{
		{"linux", "arm64", "./cmd/waxwing", true},
		{"linux", "amd64", "./bench/peers", true},
		{"darwin", "arm64", "./cmd/waxwing", true},
		{"windows", "amd64", "./client", true},
		{"windows", "amd64", "./bench/launch", false}, // shows that the check can fail
	} {
		if err := typeCheck(listFor(t, p.os, p.arch, p.target), p.arch); (err == nil) != p.supported {
			t.Errorf("%+v: %v", p, err)
		}
	}
}

// listedPackage is a package as go list prints it.
type listedPackage struct {
	ImportPath, Dir  string
	GoFiles, Imports []string
	ImportMap        map[string]string
	Module           struct{ Main bool }
}

// listFor returns a package and its dependencies on a platform, dependencies first.
func listFor(t *testing.T, os, arch, target string) (list []listedPackage) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-C", filepath.Join("../..", target), "-deps",
		"-json=ImportPath,Dir,GoFiles,Imports,ImportMap,Module")
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = append(cmd.Environ(), "CGO_ENABLED=0", "GOOS="+os, "GOARCH="+arch), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err, &stderr)
	}

	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		list = append(list, p)
	}
	return list
}

type importerFunc func(path string) *types.Package

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path), nil }

// typeCheck checks all code of our packages, and the declarations of the others.
func typeCheck(list []listedPackage, arch string) (err error) {
	fset, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	for _, p := range list {
		if p.ImportPath == "unsafe" {
			continue
		}

		files := make([]*ast.File, len(p.GoFiles))
		for i, name := range p.GoFiles {
			files[i], err = parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
		}

		config := types.Config{IgnoreFuncBodies: !p.Module.Main, Sizes: types.SizesFor("gc", arch),
			Importer: importerFunc(func(path string) *types.Package { return checked[cmp.Or(p.ImportMap[path], path)] })}
		if checked[p.ImportPath], err = config.Check(p.ImportPath, fset, files, nil); err != nil {
			return err
		}
	}

	return nil
}
