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

	"github.com/waxwing-mq/waxwing/internal/keyring"
	"github.com/waxwing-mq/waxwing/storage"
)

// OpenReadOnly opens the log of a stopped node as the next start would find it. Nothing is written.
func OpenReadOnly(dir string, keys *keyring.Ring, sealed func() (storage.Head, bool)) (*Log, error) {
	w, err := wal.Open(dir, wal.WithLogger(HCLogger(slog.New(slog.DiscardHandler))),
		wal.WithMetaStore(&MetaStore{readOnly: true}), wal.WithSegmentFiler(segment.NewFiler(dir, readFS{fs.New()})))
	if err != nil {
		return nil, corrupt(err)
	}

	s := &Log{wal: &guardedWAL{wal: w}, readOnly: true,
		options: Options{Dir: dir, Keys: keys, Sealed: sealed, OnFatal: func(error) {}}}
	s.mark, s.markErr = loadMark(dir)
	if s.mark == nil {
		return nil, errors.Join(s.markErr, w.Close())
	}
	return s, nil
}

// loadMark is openMark without an open file.
func loadMark(dir string) (*mark, error) {
	b, err := os.ReadFile(filepath.Join(dir, markFile))
	if errors.Is(err, os.ErrNotExist) {
		return new(mark), errMarkMissing
	}
	if err != nil {
		return nil, err
	}
	m := new(mark)
	m.index, err = readMark(bytes.NewReader(b))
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
