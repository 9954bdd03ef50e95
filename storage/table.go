package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/durable"
)

// When a memtable is full, a goroutine of Badger copies it to a new, memory-mapped file. If another process takes the
// last free block at that moment, the copy causes a signal (SIGBUS), which ends the process. Space for the file cannot
// be reserved, because Badger must create it. So this package writes the tables itself, with the functions that
// Badger's goroutine calls. It can convert the signal to an error, and write the table again once there is space
// (docs/internals/storage.md).
//
// These functions are internal to Badger. Check them when you upgrade it.

//go:linkname badgerWriteTable github.com/dgraph-io/badger/v4.(*DB).handleMemTableFlush
func badgerWriteTable(db *badger.DB, memtable unsafe.Pointer, _ [][]byte) error

//go:linkname badgerNewMemtable github.com/dgraph-io/badger/v4.(*DB).newMemTable
func badgerNewMemtable(db *badger.DB) (unsafe.Pointer, error)

//go:linkname badgerDropMemtable github.com/dgraph-io/badger/v4.(*memTable).DecrRef
func badgerDropMemtable(memtable unsafe.Pointer)

// memtable returns the field of a database that points to its active memtable, and the lock for this field.
func memtable(db *badger.DB) (at *unsafe.Pointer, lock *sync.RWMutex) {
	fields := reflect.ValueOf(db).Elem()
	at = (*unsafe.Pointer)(unsafe.Pointer(fields.FieldByName("mt").UnsafeAddr()))
	return at, (*sync.RWMutex)(unsafe.Pointer(fields.FieldByName("lock").UnsafeAddr()))
}

// replaceMemtable replaces the memtable of a database. With nil, the database can only be closed afterwards. There must
// be no concurrent writes.
func replaceMemtable(db *badger.DB, next unsafe.Pointer) {
	at, lock := memtable(db)
	lock.Lock()
	old := *at
	*at = next
	lock.Unlock()
	if old != nil {
		badgerDropMemtable(old)
	}
}

// writeTable writes the memtable to a table. If the disk is full, it can be called again.
func (b *builder) writeTable() error {
	at, _ := memtable(b.db)
	if *at == nil {
		return nil
	}

	before, err := b.tables()
	if err != nil {
		return err
	}

	err = catchDiskFull(func() error { return badgerWriteTable(b.db, *at, nil) })
	if err == nil {
		return nil
	}

	// Badger leaves the partly written table behind, and does not say its name. Delete every table that is new.
	after, cleanupErr := b.tables()
	for name := range after {
		if !before[name] {
			cleanupErr = errors.Join(cleanupErr, os.Remove(name))
		}
	}
	return errors.Join(err, cleanupErr)
}

// rotateMemtable writes the memtable to a table and replaces it by an empty one, with reserved space for its file. If
// the disk is full, it changes nothing.
func (b *builder) rotateMemtable() error {
	next, err := b.newMemtable()
	if err != nil {
		return err
	}
	if err := b.writeTable(); err != nil {
		badgerDropMemtable(next) // also deletes its file; the next one gets another number
		return err
	}
	replaceMemtable(b.db, next)
	b.space.memtableUsed = 0
	return nil
}

// newMemtable creates a memtable. Badger treats an existing file of size 0 as new, even if space is reserved for it.
func (b *builder) newMemtable() (next unsafe.Pointer, err error) {
	number := int(reflect.ValueOf(b.db).Elem().FieldByName("nextMemFid").Int())
	name := filepath.Join(b.seg.dir, memtableName(number))
	f, err := os.OpenFile(name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}

	err = errors.Join(Preallocate(f, 0, b.space.memtableSize), f.Close())
	if err == nil {
		err = catchDiskFull(func() (err error) { next, err = badgerNewMemtable(b.db); return err })
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(name))
	}
	return next, nil
}

// memtableName returns the name of the file of the n-th memtable.
func memtableName(n int) string { return fmt.Sprintf("%05d.mem", n) }

// tables returns the files of the existing tables.
func (b *builder) tables() (map[string]bool, error) {
	names, err := filepath.Glob(filepath.Join(b.seg.dir, "*.sst"))
	list := map[string]bool{}
	for _, name := range names {
		list[name] = true
	}
	return list, err
}

// catchDiskFull runs a step that writes to new memory-mapped files in this goroutine. If the disk has no free block for
// a page, it returns ENOSPC instead of letting the signal end the process.
func catchDiskFull(step func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		p := recover()
		if _, fault := p.(interface{ Addr() uintptr }); fault {
			err = fmt.Errorf("%w: a page of a new file has no block: %v", syscall.ENOSPC, p)
		} else if p != nil {
			panic(p)
		}
	}()
	return withShortage(step())
}

// withShortage recognises a shortage in the text of an error from Badger, and wraps the matching errno. Badger does not
// wrap the causes of its errors.
func withShortage(err error) error {
	for _, cause := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.ENFILE, syscall.EMFILE, syscall.ENOMEM} {
		if err != nil && !durable.IsShortage(err) && strings.Contains(err.Error(), cause.Error()) {
			return fmt.Errorf("%w: %w", cause, err)
		}
	}
	return err
}
