package compat

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

// tracked is a file of a module.
type tracked struct{ dir, name string }

func (t tracked) Path() string                 { return t.name }
func (t tracked) Lstat() (os.FileInfo, error)  { return os.Lstat(filepath.Join(t.dir, t.name)) }
func (t tracked) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(t.dir, t.name)) }

// publish puts the module in a folder of the project into a module proxy, as a tag would.
func publish(t *testing.T, proxy, folder, version string) {
	t.Helper()
	dir, name := filepath.Join(root, folder), path.Join(project, folder)
	to := filepath.Join(proxy, name, "@v")
	var files []zip.File
	for _, file := range strings.Fields(run(t, dir, []string{"TO=" + to, "V=" + version}, `mkdir -p $TO; git ls-files
		echo $V >$TO/list; cp go.mod $TO/$V.mod; echo '{"Version": "'$V'"}' >$TO/$V.info`)) {
		files = append(files, tracked{dir, file})
	}

	var archive bytes.Buffer
	err := zip.Create(&archive, module.Version{Path: name, Version: version}, files)
	if err := cmp.Or(err, os.WriteFile(filepath.Join(to, version+".zip"), archive.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestModulesThroughAProxy uses the modules as somebody does who has no clone, so that no replace directive counts.
func TestModulesThroughAProxy(t *testing.T) {
	proxy, bin := t.TempDir(), t.TempDir()
	version := strings.TrimSpace(run(t, root, nil,
		`sed -n 's/^const Release = "\(.*\)"/\1/p' cmd/internal/root/version.go`))
	contribs := strings.Fields(run(t, root, nil, "dirname contrib/*/go.mod"))
	for _, folder := range append(contribs, ".") {
		publish(t, proxy, folder, version)
	}

	others := run(t, root, nil, "echo -n file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)")
	env := []string{"GOPROXY=file://" + proxy + "," + others, "GOSUMDB=off", "GOMODCACHE=" + t.TempDir(), "GOBIN=" + bin,
		"GOFLAGS=-modcacherw " + os.Getenv("GOFLAGS")}

	// importing returns the go.sum of a program that imports a package.
	importing := func(t *testing.T, folder string) string {
		return run(t, t.TempDir(), append(env, "P="+project+"/"+folder), `go mod init example.org/program; go get $P
			echo 'package main; import _ "'$P'"; func main() {}' >main.go; go mod tidy; go build; cat go.sum`)
	}

	t.Run("client", func(t *testing.T) {
		sums := importing(t, "client")
		if found := regexp.MustCompile(`.*(badger|raft|etcd).*`).FindAllString(sums, -1); found != nil {
			t.Errorf("go.sum has libraries of the broker; does a test of an imported package start one?\n%q", found)
		}
		t.Logf("go.sum has %d modules", strings.Count(sums, "/go.mod h1:"))
	})

	for _, folder := range contribs {
		t.Run(folder, func(t *testing.T) { importing(t, folder) })
	}

	t.Run("install", func(t *testing.T) {
		const later = "v0.99.0" // than the source says
		publish(t, proxy, ".", later)
		got := run(t, bin, env, "go install -ldflags=-s "+project+"/cmd/waxwing@latest; ./waxwing version")
		if !strings.Contains(got, later) {
			t.Errorf("got %q, want %s", got, later)
		}
	})
}
