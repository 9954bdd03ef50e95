package durable

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// WriteFile writes a file and syncs its contents. A crash may leave it missing or half written: write a temporary file
// and rename it, or use ReplaceFile.
func WriteFile(name string, b []byte) error {
	f, err := safefile.OpenFile(name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.Write(b); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(f.Sync(), f.Close())
}

// ReplaceFile writes a file so that, after a crash, it has its old contents or the new ones.
func ReplaceFile(name string, b []byte) error {
	if err := WriteFile(name+".tmp", b); err != nil {
		return err
	}
	return Rename(name+".tmp", name)
}

// Rename renames a file within its folder, durably.
func Rename(from, to string) error {
	if err := safefile.Rename(from, to); err != nil || runtime.GOOS == "windows" { // Windows cannot sync folders
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SyncDir makes the names in a folder durable: files that were created, renamed or removed.
func SyncDir(name string) error {
	d, err := safefile.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// IsDiskFull says whether an error means that the disk, or this program's share of it, is full.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsShortage reports whether err means a shortage that may end: of disk space, file descriptors or memory.
func IsShortage(err error) bool {
	return IsDiskFull(err) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ENOMEM)
}

// File is an open file, such as an *os.File.
type File interface {
	syscall.Conn
	Sync() error
}
