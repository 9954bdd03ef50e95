package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/types"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/pagecache"
)

// logFiles is the file system that raft-wal uses. raft-wal creates and deletes files in a goroutine of its own, where
// it only logs errors: here every error is final. If the disk has no room for the next file, the reserve
// becomes that file.
type logFiles struct {
	types.VFS
	reserve *Reserve
	fail    func(error)

	// The last file that was opened for writing; raft-wal opens one at a time.
	newest     *writableFile
	newestPath string
}

// Create creates the next file and allocates its space.
func (f *logFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	w, err := f.create(dir, name, size)
	if durable.IsDiskFull(err) && f.reserve.isHeld() {
		err = f.reserve.moveTo(filepath.Join(dir, name))
		if err == nil {
			w, err = f.VFS.OpenWriter(dir, name)
		}
	}
	if err != nil {
		err = fmt.Errorf("prepare the next Raft log file: %w", err)
		f.fail(err)
		return nil, err
	}
	return f.writable(w, filepath.Join(dir, name)), nil
}

// create leaves nothing behind when it fails: raft-wal would use an incomplete file.
func (f *logFiles) create(dir, name string, size uint64) (types.WritableFile, error) {
	w, err := f.VFS.Create(dir, name, size)
	if err == nil {
		err = allocate(filepath.Join(dir, name), int64(size))
		if err != nil {
			err = errors.Join(err, w.Close())
		}
	}

	if err != nil && !errors.Is(err, os.ErrExist) {
		return nil, errors.Join(err, removeIfThere(filepath.Join(dir, name)))
	}
	return w, err
}

// OpenReader opens a file that is full.
func (f *logFiles) OpenReader(dir, name string) (types.ReadableFile, error) {
	r, err := f.VFS.OpenReader(dir, name)
	if err != nil {
		return nil, err
	}
	return readableFile{r}, nil
}

// OpenWriter opens the newest file.
func (f *logFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	w, err := f.VFS.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	return f.writable(w, filepath.Join(dir, name)), nil
}

// writable makes w the newest file.
func (f *logFiles) writable(w types.WritableFile, path string) *writableFile {
	f.newest = &writableFile{WritableFile: w, previous: f.newestPath}
	f.newestPath = path
	return f.newest
}

// readableFile and writableFile distinguish a disk that cannot be read from a damaged log.
type (
	readableFile struct{ types.ReadableFile }
	writableFile struct {
		types.WritableFile
		previous string // path of the file before; "" = unknown
		synced   bool   // Sync has succeeded before
	}
)

// forgetBytes is how much of the log leaves the page cache at a time.
const forgetBytes = 1 << 20

// WriteAt writes to the file, and drops as much of the previous one from the page cache. Only a restart or a follower
// that is far behind reads old entries, so their memory serves the next writes instead (docs/internals/raft.md).
func (f *writableFile) WriteAt(b []byte, at int64) (int, error) {
	if end := at + int64(len(b)); end/forgetBytes > at/forgetBytes {
		pagecache.ForgetStart(f.previous, end)
	}
	return f.WritableFile.WriteAt(b, at)
}

// Sync makes the content durable. Only the first call includes the file's name and its times.
func (f *writableFile) Sync() error {
	if file, ok := f.WritableFile.(durable.File); ok && f.synced {
		return durable.SyncData(file)
	}
	err := f.WritableFile.Sync()
	f.synced = err == nil
	return err
}

func (f readableFile) ReadAt(b []byte, at int64) (int, error) {
	n, err := f.ReadableFile.ReadAt(b, at)
	return n, unreadable(err)
}

func (f *writableFile) ReadAt(b []byte, at int64) (int, error) {
	n, err := f.WritableFile.ReadAt(b, at)
	return n, unreadable(err)
}

// unreadable wraps a read error in ErrDiskUnreadable. It leaves io.EOF alone, because raft-wal compares it with ==.
func unreadable(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDiskUnreadable, err)
}

// Delete removes a file whose entries are no longer needed.
func (f *logFiles) Delete(dir, name string) error {
	err := f.VFS.Delete(dir, name)
	if err != nil {
		err = fmt.Errorf("delete a Raft log file: %w", err)
		f.fail(err)
	}
	return err
}

func removeIfThere(name string) error {
	if err := os.Remove(name); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
