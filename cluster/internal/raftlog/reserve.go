package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	reserveFile    = "RESERVE"
	reserveSpacing = 2 // the reserve is allocated when this many times its size is free, besides the guard
)

// Reserve is disk space for one more log file, or for META. When another program has filled the disk, trims and
// elections must still be written: otherwise space could never be freed.
type Reserve struct {
	name string
	size int64

	mu   sync.Mutex
	held bool // Guarded by mu, which is held during file operations on purpose: they are about this one file.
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

// Refill allocates the space again if the disk has plenty.
func (r *Reserve) Refill(s storage.Space) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.held || s.Free < s.Guard+reserveSpacing*uint64(r.size) {
		return nil
	}

	f, err := os.OpenFile(r.name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("reserve of the raft log: %w", err)
	}

	r.held = true
	if err := errors.Join(storage.Preallocate(f, 0, r.size), f.Close()); err != nil && !durable.IsDiskFull(err) {
		return fmt.Errorf("reserve of the raft log: %w", err)
	}
	return nil
}
