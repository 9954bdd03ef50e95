package architecture_test

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/architecture"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// storeReaders lists the files of the broker that may take bytes from the store, each with its purpose. Only the first
// passes records to clients, so only it needs to apply the ACLs, the audit log and the read quota.
var storeReaders = map[string]string{
	"broker/internal/session/reader.go":   "session.Reader",
	"broker/internal/group/deadletter.go": "copies a record into a dead letter",
	"broker/internal/group/lag.go":        "counts records",
	"broker/internal/group/lookahead.go":  "finds the keys and headers by which records are leased",
	"broker/internal/manage/finished.go":  "counts records",
	"broker/internal/schedule/reader.go":  "publishes a scheduled record",
}

var (
	storePackage = regexp.MustCompile(`^` + regexp.QuoteMeta(architecture.Module) + `/(storage|cluster/tier)$`)
	carriesBytes = regexp.MustCompile(`\[\]byte|\bio\.|\.Batch\b`)
)

// A function of the store counts as a read if its signature can carry records, so a new one is covered at once.
func TestOneReaderReturnsRecordsToClients(t *testing.T) {
	suite.Need(t, suite.Check)
	fset := token.NewFileSet()
	sources, exports := listBroker(t)
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})}

	unused := maps.Clone(storeReaders)
	for _, paths := range sources {
		for use, function := range usedFunctions(t, fset, &config, paths) {
			if !storePackage.MatchString(function.Pkg().Path()) || !carriesBytes.MatchString(function.Type().String()) {
				continue
			}

			position := fset.Position(use)
			delete(unused, position.Filename)
			if _, allowed := storeReaders[position.Filename]; !allowed {
				t.Errorf("%s uses %s; read records for clients with session.Reader", position, function.FullName())
			}
		}
	}

	if len(unused) > 0 {
		t.Errorf("these files no longer read the store; remove them from storeReaders: %v", slices.Sorted(maps.Keys(unused)))
	}
}

// listBroker returns the source files of each package in broker, and the export data of all that they import.
func listBroker(t *testing.T) (sources [][]string, exports map[string]string) {
	const format = `{{.ImportPath}}	{{.Export}}	{{join .GoFiles " "}}`
	cmd := exec.CommandContext(t.Context(), "go", "list", "-C", root, "-deps", "-export", "-f", format, "./broker/...")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}

	exports = map[string]string{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(line, "\t")
		exports[fields[0]] = fields[1]

		dir := strings.TrimPrefix(fields[0], architecture.Module+"/")
		if !strings.HasPrefix(dir, "broker") {
			continue
		}
		var paths []string
		for name := range strings.FieldsSeq(fields[2]) {
			paths = append(paths, path.Join(dir, name))
		}
		sources = append(sources, paths)
	}
	return sources, exports
}

// usedFunctions type-checks the files of one package, and returns each function and method that they name.
func usedFunctions(t *testing.T, fset *token.FileSet, config *types.Config, paths []string) map[token.Pos]*types.Func {
	var parsed []*ast.File
	for _, name := range paths {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		file, err := parser.ParseFile(fset, name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		parsed = append(parsed, file)
	}

	info := types.Info{Uses: map[*ast.Ident]types.Object{}}
	if _, err := config.Check("", fset, parsed, &info); err != nil {
		t.Fatal(err)
	}

	functions := map[token.Pos]*types.Func{}
	for name, object := range info.Uses {
		if function, ok := object.(*types.Func); ok && function.Pkg() != nil {
			functions[name.Pos()] = function
		}
	}
	return functions
}
