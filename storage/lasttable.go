package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/dgraph-io/badger/v4/table"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// secureLastTable writes the memtable to a table, so that Close need not. Close would write through a mapping in a
// goroutine of Badger, where a full disk raises a signal that nobody can catch. After an error, the database can still
// be read, and the call can be repeated.
func (b *builder) secureLastTable() error {
	if err := failpoint.Step("seal.room", b.space.tryLastTable); err != nil {
		return err
	}

	// Badger cannot repeat a flush that has failed, except in Close. So Close waits for ample space.
	if b.flushHasFailed {
		return RoomFor(b.seg.dir, b.space.tablesRoom())
	}

	unblock := func() {}
	err := failpoint.Step("seal.table", func() (err error) {
		unblock, err = blockNextMemtable(b.seg.dir)
		return err
	})
	if _, linkFailed := errors.AsType[*os.LinkError](err); linkFailed && !isShortage(err) {
		return nil // The file system has no links, so the table is left to Close.
	}
	if err != nil {
		unblock()
		return err
	}

	return closeInTime(func() error {
		defer unblock()
		return b.flushMemtable()
	})
}

// flushMemtable writes the memtable to a table in this goroutine, where a full disk can be caught. After a success,
// the database has no memtable, and can only be closed.
//
// Only DropPrefix flushes in its caller's goroutine. It then opens the next memtable, which the caller must have
// blocked, and fails there before it drops anything. Should a release of Badger change that order, the read-back of the
// segment fails.
func (b *builder) flushMemtable() error {
	complete, err := newestFile(b.seg.dir, ".sst")
	if err != nil {
		return err
	}

	hasReturned := false
	err = catchDiskFull(func() error {
		err := b.db.DropPrefix(nil)
		hasReturned = true
		return err
	})
	if err == nil || isBlockedMemtable(err.Error()) { // Behind the block, nil means that the database has no keys.
		return nil
	}

	b.flushHasFailed = true
	if !hasReturned {
		err = errors.Join(err, removeTableAfter(b.seg.dir, complete))
	}
	return fmt.Errorf("write the last table: %w", err)
}

// removeTableAfter deletes the newest table, which was not written to its end, if its number is above complete.
func removeTableAfter(dir string, complete int) error {
	newest, err := newestFile(dir, ".sst")
	if err != nil || newest <= complete {
		return err
	}

	// Badger's mapping remains, and would keep the blocks of a file that is only deleted.
	name := table.NewFilename(uint64(newest), dir)
	return errors.Join(os.Truncate(name, 0), os.Remove(name))
}

// newestFile returns the highest number among Badger's files with a suffix, or 0.
func newestFile(dir, suffix string) (newest int, _ error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if number, err := strconv.Atoi(strings.TrimSuffix(e.Name(), suffix)); err == nil {
			newest = max(newest, number)
		}
	}
	return newest, err
}

// blockNextMemtable makes Badger fail to open its next memtable. A link to itself takes that name, and needs no block.
// unblock can be called after an error, too.
func blockNextMemtable(dir string) (unblock func(), _ error) {
	newest, err := newestFile(dir, ".mem")
	if err != nil {
		return func() {}, err
	}

	next := memtableFile(newest + 1)
	link := filepath.Join(dir, next)
	return func() { _ = os.Remove(link) }, os.Symlink(next, link)
}

// isBlockedMemtable reports whether blockNextMemtable has caused an error of Badger, which keeps only its text.
func isBlockedMemtable(text string) bool {
	return strings.Contains(text, ".mem: "+syscall.ELOOP.Error())
}
