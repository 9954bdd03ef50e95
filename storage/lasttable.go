package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// secureLastTable makes sure that Close does not end the process. Close writes the memtable to a table, through a
// mapping and in a goroutine of Badger, where a full disk raises a signal that nobody can catch. That is left to Close
// only if there is ample space. After an error, the database can still be read, and the call can be repeated.
func (b *builder) secureLastTable() error {
	if err := failpoint.Step("seal.room", b.space.tryLastTable); err != nil {
		return err
	}

	// Badger cannot repeat a flush that has failed, except in Close.
	err := RoomFor(b.seg.dir, b.space.tablesRoom())
	if err == nil || b.flushHasFailed {
		return err
	}

	if err := failpoint.Before("seal.table"); err != nil {
		return err
	}
	err = closeInTime(b.flushMemtable)
	b.flushHasFailed = err != nil
	return err
}

// flushMemtable writes the memtable to a table in this goroutine, where a full disk can be caught. After a success,
// the database has no memtable, and can only be closed.
//
// Only DropPrefix flushes in its caller's goroutine. It then opens the next memtable, and fails there, before it drops
// anything. Should a release of Badger change that order, the read-back of the segment fails.
func (b *builder) flushMemtable() error {
	unblock, err := blockNextMemtable(b.seg.dir)
	if err != nil {
		return nil //nolint:nilerr // The file system has no links, so the table is left to Close.
	}
	defer unblock()

	hasReturned := false
	err = catchDiskFull(func() error {
		err := b.db.DropPrefix(nil)
		hasReturned = true
		return err
	})

	switch {
	case !hasReturned:
		return errors.Join(err, removeNewestTable(b.seg.dir))
	case err == nil || isBlockedMemtable(err.Error()):
		return nil
	}
	return fmt.Errorf("write the last table: %w", err)
}

// removeNewestTable deletes a table that was not written to its end.
func removeNewestTable(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, e := range slices.Backward(entries) {
		if strings.HasSuffix(e.Name(), ".sst") {
			// Badger's mapping remains, and would keep the blocks of a file that is only deleted.
			name := filepath.Join(dir, e.Name())
			return errors.Join(os.Truncate(name, 0), os.Remove(name))
		}
	}
	return nil
}

// blockNextMemtable makes Badger fail to open its next memtable. A link to itself takes that name, and needs no block.
func blockNextMemtable(dir string) (unblock func(), err error) {
	next := memtableFile(newestMemtable(dir) + 1)
	link := filepath.Join(dir, next)
	return func() { _ = os.Remove(link) }, os.Symlink(next, link)
}

// isBlockedMemtable reports whether blockNextMemtable has caused an error of Badger, which keeps only its text.
func isBlockedMemtable(text string) bool {
	return strings.Contains(text, ".mem: "+syscall.ELOOP.Error())
}
