package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	reserveFile    = "RESERVE"
	reserveSpacing = 2 // the reserve is allocated when this many times its size is free, besides the guard

	overrunBytes  = 128 << 10 // allocated beyond the size of each file, because its last append exceeds that size
	electionBytes = 32 << 10  // kept free of commands, for the entries that Raft writes itself
)

// Reserve is a preallocated file that becomes the next log file when the disk is full. It is renamed, because freed
// space would go to the process that fills the disk, or to the blocks that ext4 reserves for root.
type Reserve struct {
	name string
	size int64

	mu   sync.Mutex
	held bool // Guarded by mu, which is held during file operations on purpose: they are about this one file.
}

// NewReserve returns the reserve for log files of size bytes. It has no space before Refill.
func NewReserve(dir string, size int64) *Reserve {
	return &Reserve{name: filepath.Join(dir, reserveFile), size: size}
}

// Refill allocates the reserve if the disk has plenty of space, or if an earlier run has left the file. That file may
// have no space, because cp and mv do not copy the space beyond its end.
func (r *Reserve) Refill(s storage.Space) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	_, err := os.Lstat(r.name)
	exists := err == nil
	if r.held || !exists && s.Free < s.Guard+reserveSpacing*uint64(r.size) {
		return nil
	}

	err = allocate(r.name, r.size)
	r.held = err == nil
	if durable.IsDiskFull(err) {
		err = removeIfThere(r.name)
	}
	if err != nil {
		return fmt.Errorf("reserve space for the Raft log: %w", err)
	}
	return nil
}

func (r *Reserve) isHeld() bool {
	if r == nil {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return r.held
}

// moveTo turns the reserve into an empty log file.
func (r *Reserve) moveTo(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.held = false
	if err := os.Truncate(r.name, r.size); err != nil {
		return err
	}
	return durable.Rename(r.name, name)
}

// allocate allocates size bytes and overrunBytes for a file, and creates the file if necessary.
func allocate(name string, size int64) error {
	f, err := safefile.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(storage.Preallocate(f, 0, size+overrunBytes), f.Close())
}

// tryAllocate is allocate for a file that may do with the space it has. It ignores a full disk.
func tryAllocate(name string, size int64) error {
	if err := allocate(name, size); !durable.IsDiskFull(err) {
		return err
	}
	return nil
}

// CheckRoom returns an error that wraps ENOSPC unless count entries with a total of bytes can be appended. A failed
// append ends the process, so commands must be refused before Raft gets them. Any goroutine may call it.
func (l *Log) CheckRoom(count, bytes int) error {
	if l.checkRoom(count, bytes) == nil {
		return nil
	}

	// During a rotation, the reserve's space may have been missed. Only a refusal waits for the disk to finish that.
	l.next.creating.Lock()
	defer l.next.creating.Unlock()
	return l.checkRoom(count, bytes)
}

func (l *Log) checkRoom(count, bytes int) error {
	need := int64(bytes + count*entryOverhead + electionBytes)
	left := l.next.bytesLeft.Load()
	if need <= left {
		return nil
	}

	// The entries may fill the file, so there must be a next one.
	if !l.options.Reserve.isHeld() {
		need += int64(l.options.FileBytes) + 2*overrunBytes
	} else if need <= left+overrunBytes {
		return nil
	}

	if err := storage.RoomFor(l.options.Dir, uint64(need)); err != nil {
		return fmt.Errorf("the Raft log is full; free disk space: %w", err)
	}
	return nil
}
