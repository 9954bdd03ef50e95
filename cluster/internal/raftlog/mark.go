package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// The file MARK holds an entry that was durable once: the log must reach it at the next start. raft-wal takes damage in
// its newest file for an interrupted write and drops everything after it without an error, and the log alone cannot
// tell the two apart. The file is one small block, overwritten after each append and synced now and then: after a kill
// it is exact, after a power cut a little behind, and it is never ahead. It is created with the data folder, so a
// missing or empty file is damage too.
//
//	 0         1             9
//	+---------+-------------+----------+
//	| version | index, 8 B, | CRC-32C  |
//	| 0x01    | BE          | 4 B, BE  |
//	+---------+-------------+----------+
const (
	markFile    = "MARK"
	markVersion = 1
	markBytes   = 13
)

// ErrIncomplete says that entries at the end of the log are missing, or that nobody can tell. Then the node must not
// vote.
var ErrIncomplete = errors.New("of several nodes, start this one with an empty data folder, and run waxwing " +
	"cluster replace NODE; " +
	"of a node that is alone, restore the data folder from a backup, or accept the loss: waxwing cluster recover")

// mark is the open file.
type mark struct {
	file *os.File // nil = it is missing

	mu    sync.Mutex
	index uint64 // Guarded by mu.
	dirty bool   // Guarded by mu. Written since the last sync.
}

// openMark reads the file. If it is missing, empty or damaged, the error wraps ErrIncomplete, and the mark is returned
// all the same for Log.AcceptLoss.
func openMark(dir string) (*mark, error) {
	f, err := os.OpenFile(filepath.Join(dir, markFile), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return &mark{}, errMarkMissing
	}
	if err != nil {
		return nil, err
	}

	m := &mark{file: f}
	if m.index, err = readMark(f); err != nil && !errors.Is(err, ErrIncomplete) {
		return nil, errors.Join(err, f.Close())
	}
	return m, err
}

var errMarkMissing = fmt.Errorf("%w: the file %s is missing: %w", ErrCorrupt, markFile, ErrIncomplete)

// readMark reads the index.
func readMark(r io.ReaderAt) (uint64, error) {
	var b [markBytes + 1]byte
	n, err := r.ReadAt(b[:], 0)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return 0, err
	case n >= markBytes && b[0] > format.DataFolder.Newest() &&
		crc32.Checksum(b[:9], castagnoli) == binary.BigEndian.Uint32(b[9:]):
		return 0, fmt.Errorf("%s: %w", markFile, format.DataFolder.Check(int(b[0])))
	case n != markBytes, b[0] != markVersion, crc32.Checksum(b[:9], castagnoli) != binary.BigEndian.Uint32(b[9:]):
		return 0, fmt.Errorf("%w: the file %s is damaged (%x): %w", ErrCorrupt, markFile, b[:n], ErrIncomplete)
	}

	return binary.BigEndian.Uint64(b[1:]), nil
}

// markText encodes the file.
func markText(index uint64) []byte {
	b := make([]byte, 0, markBytes)
	b = append(b, markVersion)
	b = binary.BigEndian.AppendUint64(b, index)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// check returns an error if a log that ends at an entry was longer.
func (m *mark) check(last uint64) error {
	if last >= m.index {
		return nil
	}
	return fmt.Errorf("%w: it ends at entry %d, but entries up to %d were written and synced: %w", ErrCorrupt, last,
		m.index, ErrIncomplete)
}

// raise notes that everything up to index is durable.
func (m *mark) raise(index uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.writeLocked(index)
}

// lower notes, durably, that the entries above index are about to be deleted.
func (m *mark) lower(index uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if index >= m.index {
		return nil
	}
	if err := m.writeLocked(index); err != nil {
		return err
	}
	m.dirty = false
	return m.file.Sync()
}

func (m *mark) writeLocked(index uint64) error {
	if _, err := m.file.WriteAt(markText(index), 0); err != nil {
		return err
	}
	m.index, m.dirty = index, true
	return nil
}

// sync makes the file durable if it has changed.
func (m *mark) sync() error {
	m.mu.Lock()
	dirty := m.dirty
	m.dirty = false
	m.mu.Unlock()
	if !dirty {
		return nil
	}
	return m.file.Sync()
}

func (m *mark) close() error {
	if m.file == nil {
		return nil
	}
	return errors.Join(m.sync(), m.file.Close())
}

// markInterval is how old the stored mark may be after a power cut.
const markInterval = time.Second

// RunMark stores the mark at intervals until ctx ends. Appends do not wait for it.
func (l *Log) RunMark(ctx context.Context) {
	for range tick.Every(ctx, markInterval) {
		if l.SyncMark() != nil {
			return
		}
	}
}
