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

// The file MARK holds the watermark: the index of an entry that was durable. The log must reach it at the next start.
// raft-wal takes damage in its newest file for an interrupted write, and silently drops everything after it. Only the
// watermark tells the two apart.
//
// The file is one small block, overwritten after each append and synced every second. After a kill it is exact, after
// a power cut a little behind, and it is never ahead. It is created with the data folder, so a missing or empty file
// is damage too.
//
//	 0         1             9
//	+---------+-------------+----------+
//	| version | index, 8 B, | CRC-32C  |
//	| 0x01    | BE          | 4 B, BE  |
//	+---------+-------------+----------+
const (
	watermarkFile    = "MARK"
	watermarkVersion = 1
	watermarkBytes   = 13
)

// ErrIncomplete says that entries at the end of the log are missing, or that nobody can tell. Then the node must not
// vote.
var ErrIncomplete = errors.New("in a cluster, start this node with an empty data directory, and run waxwing cluster " +
	"replace NODE; on a single node, restore the data directory from a backup, or accept the loss: " +
	"waxwing cluster recover")

// watermark is the open file MARK.
type watermark struct {
	file *os.File // nil if the file is missing

	mu    sync.Mutex
	index uint64 // Guarded by mu.
	dirty bool   // Guarded by mu. Written since the last sync.
}

// openWatermark reads the file. If it is missing, empty or damaged, the error wraps ErrIncomplete, and a watermark is
// still returned for Log.AcceptLoss.
func openWatermark(dir string) (*watermark, error) {
	f, err := os.OpenFile(filepath.Join(dir, watermarkFile), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return &watermark{}, errWatermarkMissing
	}
	if err != nil {
		return nil, err
	}

	m := &watermark{file: f}
	if m.index, err = readWatermark(f); err != nil && !errors.Is(err, ErrIncomplete) {
		return nil, errors.Join(err, f.Close())
	}
	return m, err
}

var errWatermarkMissing = fmt.Errorf("%w: the file %s is missing: %w", ErrCorrupt, watermarkFile, ErrIncomplete)

// readWatermark reads the index.
func readWatermark(r io.ReaderAt) (uint64, error) {
	var b [watermarkBytes + 1]byte // one byte more, to notice a file that is too long
	n, err := r.ReadAt(b[:], 0)
	intact := crc32.Checksum(b[:9], castagnoli) == binary.BigEndian.Uint32(b[9:])
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return 0, err
	case n >= watermarkBytes && b[0] > format.DataFolder.Newest() && intact:
		return 0, fmt.Errorf("%s: %w", watermarkFile, format.DataFolder.Check(int(b[0])))
	case n != watermarkBytes, b[0] != watermarkVersion, !intact:
		return 0, fmt.Errorf("%w: the file %s is corrupt (%x): %w", ErrCorrupt, watermarkFile, b[:n], ErrIncomplete)
	}

	return binary.BigEndian.Uint64(b[1:]), nil
}

// encodeWatermark encodes the file.
func encodeWatermark(index uint64) []byte {
	b := make([]byte, 0, watermarkBytes)
	b = append(b, watermarkVersion)
	b = binary.BigEndian.AppendUint64(b, index)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// check returns an error if last, the end of the log, is below the watermark.
func (w *watermark) check(last uint64) error {
	if last >= w.index {
		return nil
	}
	return fmt.Errorf("%w: it ends at entry %d, but entries up to %d were written and synced: %w", ErrCorrupt, last,
		w.index, ErrIncomplete)
}

// raise notes that everything up to index is durable.
func (w *watermark) raise(index uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writeLocked(index)
}

// lower notes, durably, that the entries above index are about to be deleted.
func (w *watermark) lower(index uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if index >= w.index {
		return nil
	}
	if err := w.writeLocked(index); err != nil {
		return err
	}
	w.dirty = false
	return w.file.Sync()
}

func (w *watermark) writeLocked(index uint64) error {
	if _, err := w.file.WriteAt(encodeWatermark(index), 0); err != nil {
		return err
	}
	w.index, w.dirty = index, true
	return nil
}

// sync makes the file durable if it has changed.
func (w *watermark) sync() error {
	w.mu.Lock()
	dirty := w.dirty
	w.dirty = false
	w.mu.Unlock()
	if !dirty {
		return nil
	}
	return w.file.Sync()
}

func (w *watermark) close() error {
	if w.file == nil {
		return nil
	}
	return errors.Join(w.sync(), w.file.Close())
}

// watermarkSyncInterval bounds how far the stored watermark lags after a power cut.
const watermarkSyncInterval = time.Second

// RunWatermarkSync syncs the watermark at intervals until ctx ends. Appends do not wait for it.
func (l *Log) RunWatermarkSync(ctx context.Context) {
	for range tick.Every(ctx, watermarkSyncInterval) {
		if l.SyncWatermark() != nil {
			return
		}
	}
}

// Probe writes the watermark again and syncs it, to see how fast the disk is.
func (l *Log) Probe() error {
	return l.write("probe", "raft.probe", func() error {
		w := l.watermark
		w.mu.Lock()
		err := w.writeLocked(w.index)
		w.mu.Unlock()

		if err != nil {
			return err
		}
		return w.file.Sync()
	})
}
