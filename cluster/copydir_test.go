package cluster_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// copyDir copies a folder. Unlike os.CopyFS it keeps files sparse: those of a node have more than a gigabyte of holes.
func copyDir(to, from string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return os.MkdirAll(filepath.Join(to, name), 0o700)
		}
		return copySparse(filepath.Join(to, name), filepath.Join(from, name))
	})
}

func copySparse(to, from string) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()

	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()

	for start, end := int64(0), int64(0); err == nil; {
		if start, err = in.Seek(end, unix.SEEK_DATA); err == nil {
			end, err = in.Seek(start, unix.SEEK_HOLE)
		}
		if err == nil {
			_, err = io.Copy(io.NewOffsetWriter(out, start), io.NewSectionReader(in, start, end-start))
		}
	}

	if !errors.Is(err, unix.ENXIO) { // no more data
		return err
	}

	size, err := in.Seek(0, io.SeekEnd)
	return errors.Join(err, out.Truncate(size))
}
