package safefile

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// ErrLink means that a path has a link which root does not follow.
var ErrLink = errors.New("as root, waxwing does not follow a symlink that another user controls; remove it, or let " +
	"only root own it and write to the directories above it, or run the command as that user")

// Open is like os.Open.
func Open(name string) (*os.File, error) { return OpenFile(name, os.O_RDONLY, 0) }

// Create is like os.Create.
func Create(name string) (*os.File, error) {
	return OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o666)
}

// CreateTemp is like os.CreateTemp, but dir may not be empty, and the random text comes last.
func CreateTemp(dir, pattern string) (*os.File, error) {
	name := strings.TrimSuffix(pattern, "*") + rand.Text()
	return OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// FileBytesMax limits ReadFile and ReadAll. They are for certificates, keys, settings and other small files.
const FileBytesMax = 16 << 20

// ReadFile is like os.ReadFile, but refuses more than FileBytesMax bytes.
func ReadFile(name string) ([]byte, error) {
	f, err := Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f)
}

// ReadAll reads the rest of a file, a pipe or a device. It refuses more than FileBytesMax bytes.
func ReadAll(f *os.File) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(f, FileBytesMax+1))
	if len(text) > FileBytesMax {
		return nil, fmt.Errorf("%s: the file is too large; at most %d bytes are allowed; check that it is the right file",
			f.Name(), FileBytesMax)
	}
	return text, err
}

// WriteFile is like os.WriteFile.
func WriteFile(name string, content []byte, mode fs.FileMode) error {
	f, err := OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

// MkdirAll is like os.MkdirAll.
func MkdirAll(name string, mode fs.FileMode) error {
	if err := Check(name); err != nil {
		return err
	}
	if isDir(name) {
		return nil
	}

	parent := filepath.Dir(filepath.Clean(name))
	if parent != name {
		if err := MkdirAll(parent, mode); err != nil {
			return err
		}
	}

	// Another process may create it at the same time.
	if err := Mkdir(name, mode); err != nil && !isDir(name) {
		return err
	}
	return nil
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// Check fails with ErrLink if a path would be refused now. It lets a command fail before it has changed anything.
func Check(name string) error {
	if _, err := EvalSymlinks(name); errors.Is(err, ErrLink) {
		return err
	}
	return nil
}

// CheckTree is Check for everything in a folder. It is for files that a library opens itself.
func CheckTree(dir string) error {
	return filepath.WalkDir(dir+"/", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type().IsRegular() {
			return nil
		}
		return Check(path)
	})
}
