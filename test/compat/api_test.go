// Package compat tests what docs/compatibility.md promises to Go programs.
package compat

import (
	"go/token"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

const (
	project = "github.com/waxwing-mq/waxwing"
	root    = "../.."
)

func run(t *testing.T, dir string, env []string, script string) string {
	t.Helper()
	c := exec.CommandContext(t.Context(), "bash", "-ec", "set -o pipefail; "+script)
	c.Dir, c.Env = dir, append(os.Environ(), env...)
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// api is the promised part of the project: client, client/admin, waxwingtest, the types that they expose, and their
// constants.
type api struct {
	packages map[string]*types.Package // by folder
	names    map[string]bool           // FOLDER.NAME
	visited  map[*types.Named]bool
}

func loadAPI(t *testing.T, dir string) *api {
	t.Helper()
	mode := packages.NeedName | packages.NeedTypes | packages.NeedSyntax | packages.NeedImports | packages.NeedDeps
	promised := []string{"./client", "./waxwingtest"}
	if _, err := os.Stat(filepath.Join(dir, "client/admin")); err == nil { // Releases before 0.3.0 lack it.
		promised = append(promised, "./client/admin")
	}

	loaded, err := packages.Load(&packages.Config{Dir: dir, Mode: mode}, promised...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatalf("load %s: %v", dir, err)
	}

	a := &api{map[string]*types.Package{}, map[string]bool{}, map[*types.Named]bool{}}
	for _, p := range loaded {
		for _, name := range p.Types.Scope().Names() {
			if o := p.Types.Scope().Lookup(name); o.Exported() {
				a.add(o)
				a.expose(o.Type())
			}
		}
	}

	return a
}

// add adds a name, unless it is of the standard library.
func (a *api) add(o types.Object) {
	if o.Pkg() != nil && strings.Contains(o.Pkg().Path(), ".") {
		folder := strings.TrimPrefix(o.Pkg().Path(), project+"/")
		a.packages[folder], a.names[folder+"."+o.Name()] = o.Pkg(), true
	}
}

func (a *api) expose(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			a.expose(argument)
		}
		a.add(t.Obj())
		if strings.HasPrefix(t.String(), project) && !a.visited[t.Origin()] {
			a.visited[t.Origin()] = true
			a.exposeMembers(t)
		}
	case *types.Struct:
		for f := range t.Fields() {
			if f.Exported() || f.Embedded() {
				a.expose(f.Type())
			}
		}
	case *types.Interface:
		for m := range t.Methods() {
			a.expose(m.Type())
		}
	case *types.Signature:
		for _, v := range slices.AppendSeq(slices.Collect(t.Params().Variables()), t.Results().Variables()) {
			a.expose(v.Type())
		}
	case *types.Map:
		a.expose(t.Key())
		a.expose(t.Elem())
	case interface{ Elem() types.Type }:
		a.expose(t.Elem())
	}
}

func (a *api) exposeMembers(t *types.Named) {
	a.expose(t.Underlying())
	for m := range t.Methods() {
		// Only the codec needs Kind. The other two were for the command line, up to 0.2.0.
		if m.Exported() && !slices.Contains([]string{"Kind", "Import", "ImportRecords"}, m.Name()) {
			a.expose(m.Type())
		}
	}

	scope := t.Obj().Pkg().Scope()
	for _, name := range scope.Names() {
		if c, ok := scope.Lookup(name).(*types.Const); ok && c.Exported() && c.Type() == t {
			a.add(c)
		}
	}
}

// subject finds the name that a message of apidiff is about: "(*Client).Dial: removed" is about Client.
var subject = regexp.MustCompile(`^[(*]*(\w+)`)

// breaches returns the changes after which a program that uses old may not compile.
func breaches(old, now *api) (list []string) {
	for folder, before := range old.packages {
		after := now.packages[folder]
		if after == nil {
			list = append(list, folder+" is no longer exposed")
			continue
		}

		for _, c := range apidiff.Changes(before, after).Changes {
			if m := subject.FindStringSubmatch(c.Message); !c.Compatible && (m == nil || old.names[folder+"."+m[1]]) {
				list = append(list, folder+"."+c.Message)
			}
		}
	}

	slices.Sort(list)
	return list
}

func TestNoInternalTypeShows(t *testing.T) {
	a := loadAPI(t, root)
	public := []string{"client", "client/admin", "waxwingtest", "protocol", "protocol/batch", "protocol/topic", "identity"}
	for _, name := range slices.Sorted(maps.Keys(a.names)) {
		dot := strings.LastIndex(name, ".")
		embedded := name == "client.reader" // programs only see its methods
		if !slices.Contains(public, name[:dot]) || !token.IsExported(name[dot+1:]) && !embedded {
			t.Errorf("the API exposes %s", name)
		}
	}
	t.Logf("%d names", len(a.names))
}

// checkout returns a folder with the files of a commit.
func checkout(t *testing.T, commit string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, root, nil, "git archive "+commit+" | tar x -C "+dir+" # a shallow clone needs: git fetch --unshallow")
	return dir
}

// listedChange is a row of the changelog that shows a change of the Go API: one or more names as apidiff prints them,
// the old line and the new one.
var listedChange = regexp.MustCompile("(?m)^\\| Go: `([^|]+)` \\|[^|`]*`.+`[^|]*\\|[^|`]*`.+`[^|]*\\|$")

// unlisted returns the breaches that the changelog does not show above the section of a version.
func unlisted(breaches []string, changelog, version string) []string {
	since, _, _ := strings.Cut(changelog, "\n## "+version+" ")

	listed := map[string]bool{}
	for _, row := range listedChange.FindAllStringSubmatch(since, -1) {
		for name := range strings.SplitSeq(row[1], "`, `") {
			listed[name] = true
		}
	}

	return slices.DeleteFunc(slices.Clone(breaches), func(breach string) bool {
		name, _, _ := strings.Cut(breach, ": ")
		return listed[name]
	})
}

func TestOnlyListedChangesPass(t *testing.T) {
	const changelog = `
## Unreleased
| Go: 'client.First', 'client.(*Client).Listed' | 'c.Listed()' | 'c.New()' |
| Go: 'client.NoNewLine' | 'NoNewLine()' | gone |
A sentence about 'client.Mentioned'.
## 0.2.0 (2027-01-02)
| Go: 'client.Earlier' | 'Earlier(1)' | 'Earlier(1, 2)' |
`
	all := []string{"client.(*Client).Listed: removed", "client.(*Client).List: removed", "client.NoNewLine: removed",
		"client.Mentioned: removed", "client.Earlier: removed"}
	if got := unlisted(all, strings.ReplaceAll(changelog, "'", "`"), "0.2.0"); !slices.Equal(got, all[1:]) {
		t.Errorf("got %q, want %q", got, all[1:])
	}
}

// TestAPIOfEveryRelease compares with each commit in testdata/formats/RELEASES.
func TestAPIOfEveryRelease(t *testing.T) {
	releases := run(t, root, nil, `awk '/^[^#]/ && $4 != "-" { print $1, $4 }' testdata/formats/RELEASES`)
	if releases == "" {
		t.Fatal("no release has a commit")
	}

	changelog, err := os.ReadFile(filepath.Join(root, "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}

	now := loadAPI(t, root)
	for line := range strings.Lines(releases) {
		version, commit, _ := strings.Cut(strings.TrimSpace(line), " ")
		changes := breaches(loadAPI(t, checkout(t, commit)), now)
		for _, b := range unlisted(changes, string(changelog), version) {
			t.Errorf("since %s: %s; undo that, or add a row to CHANGELOG.md: | Go: `NAME` | `old line` | `new line` |",
				version, b)
		}
	}
}

func TestBreachesAreSeen(t *testing.T) {
	dir := checkout(t, "HEAD")
	old := loadAPI(t, dir)
	for name, text := range map[string]string{"client": "func Added() {}", "protocol": "func (*Token) Added() {}\n" +
		"func (*TopicCreate) Added() {}"} {
		file := filepath.Join(dir, name, "added.go")
		if err := os.WriteFile(file, []byte("package "+name+"\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	added := loadAPI(t, dir)
	if got := breaches(old, added); got != nil {
		t.Errorf("additions: %q", got)
	}

	want := []string{"client.Added: removed", "protocol.(*Token).Added: removed"} // TopicCreate is not exposed
	if got := breaches(added, old); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
