package raftlog

import (
	"cmp"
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

	reserveStepBytes = 64 << 10 // what shrink frees at a time
)

// Reserve is disk space for one more log file, or for META. When another program has filled the disk, trims and
// elections must still be written: otherwise space could never be freed.
type Reserve struct {
	name string
	size int64

	mu   sync.Mutex
	held bool // Guarded by mu, which is held during file operations on purpose: they are about this one file.

	// allocated says that this process has allocated the space. A file from an earlier run may have none, because cp and
	// mv do not copy the space beyond its end. Guarded by mu.
	allocated bool
}

// NewReserve finds the reserve that an earlier run left.
func NewReserve(dir string, size int64) *Reserve {
	r := &Reserve{name: filepath.Join(dir, reserveFile), size: size}
	_, err := os.Lstat(r.name)
	r.held = err == nil
	return r
}

// release frees the space, and says whether there was any.
func (r *Reserve) release() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	held := r.held
	r.held = false
	return held && os.Remove(r.name) == nil
}

// shrink frees a little of the space, and says whether there was any. In the end it deletes the file, in case the disk
// lacks an inode.
func (r *Reserve) shrink() bool {
	return r != nil && (r.truncate() || r.release())
}

// truncate takes one step off the file, unless that is the last one.
func (r *Reserve) truncate() bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	f, err := safefile.OpenFile(r.name, os.O_WRONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close()

	// Truncating frees only space within the file's length, so a whole reserve first gets its length.
	length := cmp.Or(r.length(), r.size)
	if length <= reserveStepBytes || f.Truncate(length) != nil {
		return false
	}
	return f.Truncate(length-reserveStepBytes) == nil
}

// length returns what is left of a reserve that has shrunk. It is 0 for a whole one, because Refill allocates the space
// beyond the end of the file.
func (r *Reserve) length() int64 {
	info, err := os.Lstat(r.name)
	if err != nil {
		return 0
	}
	return info.Size()
}

// Refill allocates the space again if the disk has plenty.
func (r *Reserve) Refill(s storage.Space) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	isWhole := r.held && r.allocated && r.length() == 0
	if isWhole || s.Free < s.Guard+reserveSpacing*uint64(r.size) {
		return nil
	}

	f, err := safefile.OpenFile(r.name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("reserve of the raft log: %w", err)
	}

	r.held = true
	r.allocated = true
	if err := errors.Join(storage.Preallocate(f, 0, r.size), f.Close()); err != nil && !durable.IsDiskFull(err) {
		return fmt.Errorf("reserve of the raft log: %w", err)
	}
	return nil
}
