package raftlog

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// OpenReadOnly opens the log of a stopped node as the next start would find it. Nothing is written.
func OpenReadOnly(dir string, keys *keyring.Ring, sealed func() (storage.Head, bool)) (*Log, error) {
	w, err := wal.Open(dir, wal.WithLogger(HCLogger(slog.New(slog.DiscardHandler))),
		wal.WithMetaStore(&MetaStore{readOnly: true}), wal.WithSegmentFiler(segment.NewFiler(dir, readFS{fs.New()})))
	if err != nil {
		return nil, corrupt(err)
	}

	l := &Log{wal: &guardedWAL{wal: w}, readOnly: true,
		options: Options{Dir: dir, Keys: keys, Sealed: sealed, OnFatal: func(error) {}}}
	l.watermark, l.watermarkErr = loadWatermark(dir)
	if l.watermark == nil {
		return nil, errors.Join(l.watermarkErr, w.Close())
	}
	return l, nil
}

// loadWatermark is openWatermark without an open file.
func loadWatermark(dir string) (*watermark, error) {
	b, err := os.ReadFile(filepath.Join(dir, watermarkFile))
	if errors.Is(err, os.ErrNotExist) {
		return new(watermark), errWatermarkMissing
	}
	if err != nil {
		return nil, err
	}
	m := new(watermark)
	m.index, err = readWatermark(bytes.NewReader(b))
	return m, err
}

// readFS lets raft-wal recover a log as at a start, without changing anything.
type readFS struct{ *fs.FS }

// Create stands in for a file that a start would create: a missing last file, or the first one.
func (readFS) Create(string, string, uint64) (types.WritableFile, error) { return noFile{}, nil }

// Delete keeps what a start would clean up.
func (readFS) Delete(string, string) error { return nil }

func (readFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := os.Open(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	return readFile{f}, nil
}

// readFile refuses writes.
type readFile struct{ *os.File }

func (readFile) WriteAt([]byte, int64) (int, error) { return 0, errReadOnly }

// noFile is empty.
type noFile struct{}

func (noFile) ReadAt([]byte, int64) (int, error)  { return 0, io.EOF }
func (noFile) WriteAt([]byte, int64) (int, error) { return 0, errReadOnly }
func (noFile) Sync() error                        { return nil }
func (noFile) Close() error                       { return nil }
