package main

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// versionIn says where a file has the version of the release: after the first group of each pattern.
var versionIn = map[string][]string{
	"cmd/internal/root/version.go":        {`(?m)^(const Release = "v)[^"]+`},
	"deploy/helm/waxwing/Chart.yaml":      {`(?m)^(version: ).+`, `(?m)^(appVersion: ).+`},
	"client/python/pyproject.toml":        {`(?m)^(version = ")[^"]+`},
	"client/typescript/package.json":      {npmVersion},
	"client/typescript/package-lock.json": {npmVersion},
	"client/java/pom.xml":                 {`(<revision>)[^<]+`},
	"client/java/README.md":               {`(<version>)[^<]+`, `(waxwing-spring-boot-starter:)[^"]+`},
	"examples/java/pom.xml":               {`(<waxwing.version>)[^<]+`},
	"contrib/kafka-java/pom.xml":          {`(?m)^(  <version>)[^<]+`},
}

const (
	npmVersion = `("name": "waxwing-mq",\s+"version": ")[^"]+`
	goVersion  = `(?m)^((?:require |\t)github.com/waxwing-mq/waxwing(?:/contrib/\w+)? v)\S+`
)

// withVersion returns the content of a file of the project, with another version if it has one.
func withVersion(name string, text []byte, version string) ([]byte, error) {
	if strings.HasSuffix(name, "/go.mod") {
		return regexp.MustCompile(goVersion).ReplaceAll(text, []byte("${1}"+version)), nil
	}
	if strings.HasSuffix(name, ".toml") { // PEP 440 allows a commit only as a local version
		version = strings.Replace(version, ".g", "+g", 1)
	}

	for _, pattern := range versionIn[name] {
		place := regexp.MustCompile(pattern)
		if !place.Match(text) {
			return nil, fmt.Errorf("%s has no version where deploy/release/version.go expects it", name)
		}
		text = place.ReplaceAll(text, []byte("${1}"+version))
	}
	return text, nil
}

// readTracked returns the files that git tracks below the paths, with the given version written into their content.
func readTracked(version string, paths ...string) (files []file, _ error) {
	names, err := output(nil, "git", append([]string{"ls-files", "--"}, paths...)...)
	if err != nil {
		return nil, err
	}

	for _, name := range strings.Fields(string(names)) {
		text, err := os.ReadFile(name)
		if err == nil {
			text, err = withVersion(name, text, version)
		}
		if err != nil {
			return nil, err
		}
		files = append(files, file{name: name, data: text})
	}

	return files, nil
}

// setVersion writes a version into the sources.
func setVersion(version string) error {
	m := semantic.FindStringSubmatch(version)
	if m == nil {
		return fmt.Errorf("%q is no version of a release; give one such as v1.2.3 or v1.2.3-rc.1", version)
	}
	files, err := readTracked(m[1], append(slices.Collect(maps.Keys(versionIn)), "*/go.mod")...)
	if err != nil {
		return err
	}
	return writeTree(".", files)
}
