package main

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

// file is an entry of a tar archive. A name that ends in a slash is a folder.
type file struct {
	name  string
	data  []byte
	mode  int64 // default 0644
	owner int
}

// readTree returns the files below a folder, sorted by name.
func readTree(dir string) (files []file, err error) {
	tree := os.DirFS(dir)
	err = fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		files = append(files, file{name: name, data: data})
		return err
	})
	return files, err
}

// writeTree writes files below a folder.
func writeTree(dir string, files []file) error {
	for _, f := range files {
		name := filepath.Join(dir, f.name)
		err := os.MkdirAll(filepath.Dir(name), 0o755)
		if err != nil {
			return err
		}

		err = os.WriteFile(name, f.data, 0o644)
		if err != nil {
			return err
		}
	}
	return nil
}

// writeTar writes the files below a folder, which is "" or ends in a slash.
func (r *release) writeTar(to io.Writer, folder string, files []file) error {
	w := tar.NewWriter(to)
	for _, f := range files {
		err := w.WriteHeader(&tar.Header{Name: folder + f.name, Size: int64(len(f.data)), Mode: cmp.Or(f.mode, 0o644),
			Uid: f.owner, Gid: f.owner, ModTime: r.time})
		if err == nil {
			_, err = w.Write(f.data)
		}
		if err != nil {
			return err
		}
	}

	return w.Close()
}

// create writes a file.
func create(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func (r *release) writeTarGz(name, folder string, files []file) error {
	return create(name, func(to io.Writer) error {
		w := gzip.NewWriter(to)
		return errors.Join(r.writeTar(w, folder, files), w.Close())
	})
}

// writeArchive writes the .tar.gz of one platform: the program, its manual pages, completions and licences, and for
// Linux the files for systemd.
func (r *release) writeArchive(b binary) error {
	files, err := readTree(r.share())
	if err != nil {
		return err
	}

	program, err := os.ReadFile(b.path)
	if err != nil {
		return err
	}
	files = append(files, file{name: "waxwing", data: program, mode: 0o755},
		file{name: noticesName, data: notices(b.modules)})

	names := []string{"LICENSE", "README.md"}
	if b.os == "linux" {
		names = append(names, "deploy/package/waxwing.service", "deploy/package/waxwing.yaml", "deploy/package/policy.yaml",
			"deploy/package/waxwing-cert-agent@.service")
	}

	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		files = append(files, file{name: path.Base(name), data: text})
	}

	name := r.path(b.os, b.arch)
	return r.writeTarGz(name+".tar.gz", filepath.Base(name)+"/", files)
}

// writeChart writes what `helm package` would, without the cost of compiling Helm.
func (r *release) writeChart() error {
	const dir = "deploy/helm/waxwing/"
	files, err := readTracked(r.version, dir, "LICENSE")
	if err != nil {
		return err
	}
	for i, f := range files {
		files[i].name = strings.TrimPrefix(f.name, dir)
	}
	return r.writeTarGz(filepath.Join(r.out, "waxwing-"+r.version+".tgz"), "waxwing/", files)
}

// writePackages writes the .deb and the .rpm of a Linux platform.
func (r *release) writePackages(b binary) error {
	if b.os != "linux" {
		return nil
	}

	variables := map[string]string{"VERSION": r.version, "ARCH": b.arch, "BINARY": b.path, "SHARE": r.share(),
		"NOTICES": b.notices}
	for format := range strings.FieldsSeq("deb rpm") {
		config, err := nfpm.ParseFileWithEnvMapping("deploy/package/nfpm.yaml", func(v string) string { return variables[v] })
		if err != nil {
			return err
		}

		info, err := config.Get(format)
		if err != nil {
			return err
		}
		packager, err := nfpm.Get(format)
		if err != nil {
			return err
		}

		info.MTime = r.time // the commit's time keeps the package reproducible
		write := func(w io.Writer) error { return packager.Package(nfpm.WithDefaults(info), w) }
		if err := create(r.path(b.os, b.arch+"."+format), write); err != nil {
			return err
		}
	}

	return nil
}
