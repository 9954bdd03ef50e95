package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/google/licensecheck"
)

// module is a third-party module that is linked into a binary.
type module struct {
	path, version string
	licences      []string // SPDX identifiers
	notices       []file   // their names are relative to the module's root
}

var noticeName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([._-].*)?$`)

// linkedModules returns the modules that are linked into the binary for a platform, sorted by path. A module without a
// known licence is an error.
func (r *release) linkedModules(goos, arch string) ([]module, error) {
	list, err := r.goCommand(goos, arch, "list", "-deps", "-json=Dir,Module", "./cmd/waxwing")
	goEnv, goErr := output(nil, "go", "env", "GOROOT", "GOVERSION")
	if err := cmp.Or(err, goErr); err != nil {
		return nil, err
	}

	goRoot, goVersion, _ := strings.Cut(strings.TrimSpace(string(goEnv)), "\n")
	modules := map[string]*module{}
	seen := map[string]bool{}
	for packages := json.NewDecoder(bytes.NewReader(list)); packages.More(); {
		var p struct {
			Dir    string
			Module struct {
				Path, Version, Dir string
				Main               bool
			}
		}

		if err := packages.Decode(&p); err != nil {
			return nil, err
		}

		owner := p.Module
		if owner.Main {
			continue
		}
		if owner.Path == "" { // packages of the standard library have no module
			owner.Path = "stdlib"
			owner.Version = strings.TrimPrefix(goVersion, "go")
			owner.Dir = goRoot
		}

		m := cmp.Or(modules[owner.Path], &module{path: owner.Path, version: owner.Version})
		modules[owner.Path] = m

		// A subfolder may have a licence of its own, so search every folder from the package up to the module's root.
		for dir := p.Dir; !seen[dir] && strings.HasPrefix(dir, owner.Dir); dir = filepath.Dir(dir) {
			seen[dir] = true
			if err := m.addNotices(owner.Dir, dir); err != nil {
				return nil, err
			}
		}
	}

	var sorted []module
	for _, path := range slices.Sorted(maps.Keys(modules)) {
		m := modules[path]
		if len(m.licences) == 0 {
			return nil, fmt.Errorf("%s %s has no licence that is known; it must not be released", path, m.version)
		}
		slices.Sort(m.licences)
		m.licences = slices.Compact(m.licences)
		sorted = append(sorted, *m)
	}

	return sorted, nil
}

// addNotices adds the licence and notice files of one folder, and the licences that their texts contain.
func (m *module) addNotices(root, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, e := range entries {
		if e.IsDir() || !noticeName.MatchString(e.Name()) || filepath.Ext(e.Name()) == ".go" {
			continue
		}

		name := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}

		m.notices = append(m.notices, file{name: filepath.ToSlash(name[len(root)+1:]), data: text})
		for _, match := range licensecheck.Scan(text).Match {
			if !match.IsURL && !strings.HasPrefix(match.ID, "GooglePatent") { // these have no SPDX identifier
				m.licences = append(m.licences, match.ID)
			}
		}
	}

	return nil
}

const noticesName = "THIRD_PARTY_NOTICES"

// notices returns the text of noticesName.
func notices(modules []module) []byte {
	text := []byte(`Waxwing contains the following Go modules, unchanged. Each has its own licence.
You get the source of one with: go mod download -json PATH@VERSION. That of stdlib is part of Go.
`)
	for _, m := range modules {
		text = fmt.Appendf(text, "\n\n==== %s %s (%s)\n", m.path, m.version, strings.Join(m.licences, ", "))
		for _, f := range m.notices {
			text = fmt.Appendf(text, "\n---- %s\n\n%s", f.name, f.data)
		}
	}
	return text
}
