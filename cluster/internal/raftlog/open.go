package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	wal "github.com/hashicorp/raft-wal"

	"github.com/waxwing-mq/waxwing/internal/durable"
)

// Create prepares the folder of a log that has no entries yet.
func Create(dir string) error {
	return durable.ReplaceFile(filepath.Join(dir, watermarkFile), encodeWatermark(0))
}

// Exists says whether a folder has a log that was opened before.
func Exists(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, metaFile))
	return !errors.Is(err, os.ErrNotExist)
}

// Open opens the log of a folder. Call CheckAndSync or Check before using it.
func Open(o Options) (*Log, error) {
	next := new(nextAppend)
	l := &Log{options: o, next: next}
	l.meta = &MetaStore{writes: &l.Writes}

	// raft-wal only logs why it has no next file. Later writes must fail with that cause.
	onFatal := o.OnFatal
	o.OnFatal = func(err error) {
		l.failed.CompareAndSwap(nil, &err)
		onFatal(err)
	}

	w, err := openWAL(&o, next, l.meta)
	if err != nil {
		return nil, fmt.Errorf("open the Raft log: %w", corrupt(err))
	}

	l.wal = &guardedWAL{wal: w}
	l.watermark, err = openWatermark(o.Dir)
	if l.watermark == nil {
		return nil, errors.Join(fmt.Errorf("open the Raft log: %w", err), w.Close())
	}

	l.watermarkErr = err // reported by Check, so that a recovery can call AcceptLoss first
	return l, nil
}

// corrupt converts raft-wal's errors about damage to ErrCorrupt.
func corrupt(err error) error {
	if errors.Is(err, wal.ErrCorrupt) || errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// CheckAndSync checks the log, and makes its entries durable before any is added.
func (l *Log) CheckAndSync() error {
	if err := l.Check(); err != nil {
		return err
	}
	if err := SyncFiles(l.options.Dir); err != nil {
		return fmt.Errorf("open the Raft log: %w", err)
	}
	last, err := l.LastIndex()
	if err == nil {
		err = l.watermark.raise(last)
	}
	return err
}

// SyncFiles makes durable what a killed process wrote without syncing: raft-wal counts it as written.
func SyncFiles(dir string) error {
	names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil {
		return err
	}

	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}

	return durable.SyncDir(dir)
}
