// Package golden finds and unpacks the golden sets in testdata/formats: what each cluster version has written, in every
// format. The tests of cmd/internal/golden check the sets, and write the one that is not released yet.
// The package also compares the generated pages of the manual with their generators.
//
// This package is not part of the stable API, and may change in any release.
package golden

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// Root returns the folder of the repository.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, releasesFile)); err == nil {
			return dir
		}
	}
	t.Fatalf("no folder above this one has %s: %v", releasesFile, err)
	return ""
}

const releasesFile = "testdata/formats/RELEASES"

// Set returns the folder of a cluster version's set.
func Set(t testing.TB, v format.ClusterVersion) string {
	return filepath.Join(Root(t), filepath.Dir(releasesFile), fmt.Sprint("v", v))
}

// Release is a line of testdata/formats/RELEASES.
type Release struct {
	Version string // or the name of an unreleased commit at which a cluster version was frozen
	Set     string // the name of its folder
	Sum     string // SHA-256 of the set's SHA256SUMS, in hexadecimal
	Commit  string // "" = not recorded yet
}

// Releases returns all lines, the oldest first.
func Releases(t testing.TB) (list []Release) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Root(t), releasesFile))
	must(t, err)
	for line := range strings.Lines(string(text)) {
		switch f := strings.Fields(line); {
		case len(f) == 0 || line[0] == '#':
		case len(f) != 4 || f[3] != "-" && len(f[3]) != 40:
			t.Fatalf("%s: %q is not: version, set, its sum, and a whole commit hash or -", releasesFile, line)
		default:
			list = append(list, Release{f[0], f[1], f[2], strings.TrimPrefix(f[3], "-")})
		}
	}

	return list
}

// sizeRecord says how large a packed file is: its zeros at the end are not packed. Files of a log are preallocated.
const sizeRecord = "WAXWING.size"

// Pack returns a folder as a .tar.gz, without keys and reserved space.
func Pack(t testing.TB, dir string) []byte {
	t.Helper()
	var packed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	w := tar.NewWriter(z)
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		base := filepath.Base(path)
		excluded := base == "RESERVE" || base == "BALLAST" || base == "META.tmp" || base == "LOCK" || base == "seal.key"
		if err != nil || d.IsDir() || excluded {
			return err
		}

		b, err := os.ReadFile(filepath.Join(dir, path))
		if err != nil {
			return err
		}

		size := len(b)
		b = bytes.TrimRight(b, "\x00")
		if filepath.Ext(base) == ".key" || bytes.Contains(b, []byte("-----BEGIN")) {
			return fmt.Errorf("%s holds a key or certificate", path)
		}

		h := &tar.Header{Name: path, Mode: 0o600, Size: int64(len(b)),
			PAXRecords: map[string]string{sizeRecord: strconv.Itoa(size)}}
		if err := w.WriteHeader(h); err != nil {
			return err
		}

		_, err = w.Write(b)
		return err
	})

	must(t, errors.Join(err, w.Close(), z.Close()))
	return packed.Bytes()
}

// Unpack makes a folder of the test from a file that Pack has made.
func Unpack(t testing.TB, file string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	packed, err := os.ReadFile(file)
	must(t, err)
	z, err := gzip.NewReader(bytes.NewReader(packed))
	must(t, err)

	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}

		must(t, err)
		b, err := io.ReadAll(r)
		size, sizeErr := strconv.ParseInt(h.PAXRecords[sizeRecord], 10, 64)
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		must(t, errors.Join(err, sizeErr, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, b, 0o600),
			os.Truncate(name, size)))
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
