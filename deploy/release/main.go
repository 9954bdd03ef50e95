// Command release builds everything that users install; docs/operations/install.md lists the files. `make release` runs
// it.
//
// The same commit and the same version of Go give the same bytes: all times are that of the commit, and nothing depends
// on the folder, the umask or the machine. It is a module of its own, so that its libraries stay out of the broker.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"
)

func main() {
	root := flag.String("root", "../..", "folder of the project")
	out := flag.String("out", "dist", "folder for the files, from the root; it must be empty or missing")
	version := flag.String("version", "", "such as v1.2.3; anything else becomes 0.0.0-dev.TIME.COMMIT")
	platforms := flag.String("platforms", "linux/amd64 linux/arm64 darwin/amd64 darwin/arm64", "OS/ARCH ...")
	libraries := flag.String("libraries", "", "some of: python npm java kafka")
	flag.Parse()

	syscall.Umask(0o022) // Archives record the modes of files and folders.
	err := os.Chdir(*root)

	switch {
	case err != nil:
	case flag.Arg(0) == "version": // writes the version into the sources
		err = setVersion(*version)
	case flag.Arg(0) == "notices": // prints the third-party notices for this platform
		var modules []module
		modules, err = new(release).linkedModules("", "")
		if err == nil {
			_, err = os.Stdout.Write(notices(modules))
		}
	default:
		err = run(*out, *version, strings.Fields(*platforms), strings.Fields(*libraries))
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

type release struct {
	version   string    // semantic, without the v
	time      time.Time // the commit's time, which all files get
	out, work string
}

// binary is the program for one platform.
type binary struct {
	os, arch, path string
	modules        []module
	notices        string // the path of the file with the modules' notices
}

var semantic = regexp.MustCompile(`^v?(\d+\.\d+\.\d+(-(alpha|beta|rc)\.?\d+)?)$`)

// run builds a whole release into the folder out.
func run(out, version string, platforms, libraries []string) error {
	// The checksums cover the whole folder, so an old file would become part of the release.
	if old, _ := os.ReadDir(out); len(old) > 0 {
		return fmt.Errorf("%s is not empty; remove it, or choose another folder", out)
	}

	commit, err := output(nil, "git", "log", "-1", "--format=%ct %H")
	if err != nil {
		return err
	}
	seconds, hash, _ := strings.Cut(string(commit), " ")
	unix, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return err
	}

	// Without a valid version, this is a development build that is named after its commit.
	r := &release{version: fmt.Sprintf("0.0.0-dev.%d.g%.8s", unix, hash), time: time.Unix(unix, 0).UTC(), out: out}
	if m := semantic.FindStringSubmatch(version); m != nil {
		r.version = m[1]
	}

	if r.work, err = os.MkdirTemp("", "release"); err != nil {
		return err
	}
	defer os.RemoveAll(r.work)

	err = os.MkdirAll(out, 0o755)
	if err != nil {
		return err
	}

	err = r.writeShare() // generates the manual pages
	if err != nil {
		return err
	}

	// All programs are built and scanned first, so that a refused release leaves no file.
	var binaries []binary
	for _, platform := range platforms {
		b, err := r.build(platform)
		if err != nil {
			return fmt.Errorf("%s: %w", platform, err)
		}
		binaries = append(binaries, b)
	}

	for _, b := range binaries {
		if err := errors.Join(r.writeArchive(b), r.writePackages(b), r.writeSBOM(b)); err != nil {
			return fmt.Errorf("%s/%s: %w", b.os, b.arch, err)
		}
	}

	for _, name := range libraries {
		if err := r.writeLibrary(name); err != nil {
			return err
		}
	}

	if err := errors.Join(r.writeImage(binaries), r.writeChart()); err != nil {
		return err
	}
	return r.writeChecksums()
}

// output runs a program with additional environment variables, and returns its standard output.
func output(env []string, program string, args ...string) ([]byte, error) {
	c := exec.Command(program, args...)
	c.Env = append(os.Environ(), env...)
	c.Stderr = os.Stderr
	text, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", program, strings.Join(args, " "), err)
	}
	return text, nil
}

// goCommand runs go without those settings of the machine that would change the binary.
func (r *release) goCommand(goos, arch string, args ...string) ([]byte, error) {
	return output([]string{"GOFLAGS=-trimpath -buildvcs=false -gcflags=all=-dwarf=false", "CGO_ENABLED=0", "GOWORK=off",
		"GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off", "GOOS=" + goos, "GOARCH=" + arch, "TZ=UTC",
		fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix())}, "go", args...)
}

// build compiles and scans the program for one platform, and collects its third-party notices.
func (r *release) build(platform string) (binary, error) {
	goos, arch, _ := strings.Cut(platform, "/")
	path := filepath.Join(r.work, goos+"-"+arch)
	modules, err := r.linkedModules(goos, arch)
	b := binary{goos, arch, path, modules, path + ".notices"}
	if err != nil {
		return b, err
	}

	err = os.WriteFile(b.notices, notices(modules), 0o644)
	if err != nil {
		return b, err
	}

	if err := r.scan(b); err != nil {
		return b, err
	}

	_, err = r.goCommand(goos, arch, "build", "-ldflags=-s -w -buildid= -X main.version=v"+r.version, "-o", b.path,
		"./cmd/waxwing")
	return b, err
}

// scan fails if the program has a known vulnerability. It links a copy with the symbol table that the scanner needs.
func (r *release) scan(b binary) error {
	withSymbols := b.path + ".symbols"
	if _, err := r.goCommand(b.os, b.arch, "build", "-ldflags=-w", "-o", withSymbols, "./cmd/waxwing"); err != nil {
		return err
	}

	scanner := exec.Command(".ci/vuln", withSymbols)
	scanner.Stdout = os.Stderr
	scanner.Stderr = os.Stderr
	if err := scanner.Run(); err != nil {
		return fmt.Errorf("the program has not passed the scan for vulnerabilities; update what it names above: %w", err)
	}

	return nil
}

// share is the folder with man1 and completions.
func (r *release) share() string { return filepath.Join(r.work, "share") }

func (r *release) writeShare() error {
	_, err := r.goCommand("", "", "run", "./cmd/internal/man", "v"+r.version, r.share())
	return err
}

// path names a file of the release.
func (r *release) path(parts ...string) string {
	return filepath.Join(r.out, "waxwing_"+r.version+"_"+strings.Join(parts, "_"))
}

// writeChecksums writes and prints SHA256SUMS, in the format of sha256sum.
func (r *release) writeChecksums() error {
	files, err := readTree(r.out)
	if err != nil {
		return err
	}

	var sums []byte
	for _, f := range files {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(f.data), f.name)
	}
	fmt.Print(string(sums))
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), sums, 0o644)
}
