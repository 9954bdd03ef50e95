package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/internal/pagecache"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Rotation ends the active segment after an entry of the raft log.
type Rotation struct {
	Number     uint64 // the number of the active segment
	Point      LogPosition
	Checkpoint iter.Seq[[]byte] // the owner's state at Point, in chunks; read later, by another goroutine

	Version format.ClusterVersion // the cluster version at Point
}

// sealing is a segment that is about to be sealed.
type sealing struct {
	builder  *builder
	rotation Rotation
	from     uint64 // raft index of its first entry
}

// closeTimeout limits Badger's Close, which never returns after a persistent I/O error.
const closeTimeout = 30 * time.Second

// seal makes a segment durable and immutable, and verifies it by reading it back from disk. If a step before the rename
// fails, the folder has no SEALED, and the next start deletes it and rebuilds the segment from the raft log. retry runs
// the steps that need disk space.
func (l *Log) seal(s sealing, retry retryFunc) error {
	b := s.builder
	summary := &Summary{ID: b.seg.ID, End: s.rotation.Point, From: s.from, Version: s.rotation.Version,
		cipher: b.seg.buildCipher}
	start := time.Now()

	// Each step is a failpoint for the tests, and is skipped once an earlier one has failed.
	var err error
	step := func(name string, do func() error) {
		if err == nil {
			err = failpoint.Step(name, do)
		}
	}

	step("seal.checkpoint", func() (err error) {
		summary.Chunks, summary.ChunkSum, err = b.writeCheckpoint(s.rotation.Checkpoint, retry)
		if summary.Chunks > 0 { // most merges write no checkpoint
			l.metrics.checkpoint.WithLabelValues().Set(float64(b.checkpointBytes))
		}
		return err
	})

	b.describe(summary)
	step("seal.close", func() error { return l.closeBuilder(b, retry) })
	step("seal.sync", func() error { return b.sync() })
	step("seal.verify", func() error {
		err := l.readBack(b.seg, summary, b.task)
		if errors.Is(err, errDigestDiffers) && guard.Recovered() > b.panicsBefore {
			// A panic while a batch is unpacked changes its digest. That is no fault of the disk, and must not stop the
			// node. Every batch has passed its checksum, and the next scrub compares the digest again.
			l.options.Logger.Warn("a segment is sealed without a check of its digest; its checksums are correct, and the node "+
				"checks the digest later", "error", err)
			return nil
		}
		return err
	})

	// SEALED is written last, and by rename, because its existence says that the rest is durable and verified.
	temporary := filepath.Join(b.seg.dir, summaryFile+".tmp")
	step("seal.summary", func() error {
		return retry(func() error {
			text := summary.cipher.SealFile(summary.append(nil))
			return failpoint.Step("file.sync", func() error { return durable.WriteFile(temporary, text) })
		})
	})

	step("seal.rename", func() error { return os.Rename(temporary, filepath.Join(b.seg.dir, summaryFile)) })
	step("seal.syncdir", func() error { return durable.SyncDir(b.seg.dir) })
	if err != nil {
		return fmt.Errorf("seal segment %s: %w", filepath.Base(b.seg.dir), err)
	}

	l.extents.keep(summary)
	b.seg.becomeSealed(summary)
	l.opens.add(b.seg)
	l.Scrubber.checkedNow(b.seg) // the read-back was a complete check
	l.Scrubber.wake()

	took := time.Since(start)
	l.metrics.sealed(summary, took)
	l.options.Logger.Info("segment sealed", "segment", filepath.Base(b.seg.dir), "index", summary.End.Index, "bytes",
		summary.Contents.Bytes, "batches", summary.Contents.Batches, "partitions", summary.Extents.Len(), "took",
		took.Round(time.Millisecond))
	return nil
}

// becomeSealed sets the summary, which replaces the map of extents.
func (s *segment) becomeSealed(summary *Summary) {
	s.summary.Store(summary)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extents = nil
}

// describe fills in the contents and extents of a summary.
func (b *builder) describe(summary *Summary) {
	summary.Contents = b.contents
	summary.Publishers = b.shortener.Publishers
	b.seg.mu.Lock()
	defer b.seg.mu.Unlock()
	for _, e := range b.seg.extents {
		summary.Extents.list = append(summary.Extents.list, *e)
	}
	slices.SortFunc(summary.Extents.list, func(a, b Extent) int { return cmp.Compare(a.Partition, b.Partition) })
}

// closeBuilder waits for the readers to leave, and closes the database with a timeout. No other database may be opened
// at the same time, because it could take the space that the ballast has freed.
func (l *Log) closeBuilder(b *builder, retry retryFunc) error {
	if err := retry(b.space.mayClose); err != nil {
		return err
	}

	// Each attempt releases the lock and the readers, so that neither waits for disk space.
	var closeErr error
	err := retry(func() error {
		l.space.Lock()
		defer l.space.Unlock()

		if err := b.logged.err(); err != nil {
			return err
		}
		if err := b.space.dropBallast(); err != nil {
			return err
		}

		// Closing unmaps the files, so readers wait until readBack has opened the database again.
		b.seg.blockReaders()

		// Close writes the last table. Another process may have taken the space since the first check.
		if err := b.secureLastTable(); err != nil {
			if !errors.Is(err, ErrStuck) { // A flush that is still running will take the memtable away.
				b.seg.admitReaders(b.db)
			}
			return err
		}

		closeErr = errors.Join(closeInTime(b.db.Close), b.logged.err()) // must not be retried
		return nil
	})
	return cmp.Or(err, closeErr)
}

// dropAndClose closes a database without using disk space. If it is not sealed, its content is lost.
//
// Close would write the memtable to a new table. DropAll discards the memtable, but then creates the next one. Both
// write through a mapping, which ends the process on a full disk. So the next memtable is blocked: DropAll fails to
// open it, and leaves a database without a memtable.
func dropAndClose(db *badger.DB) error {
	if db.Opts().ReadOnly {
		return closeInTime(db.Close)
	}

	unblock, _ := blockNextMemtable(db.Opts().Dir) // Without the block, DropAll still works unless the disk is full.
	defer unblock()

	return closeInTime(func() error {
		_ = db.DropAll() // Close reports the errors of the disk.
		return db.Close()
	})
}

// closeInTime runs a function that closes a database, and returns ErrStuck if that takes too long.
func closeInTime(closeDatabase func() error) error {
	closed := make(chan error, 1)
	go func() { closed <- closeDatabase() }() // leaks only if the process is about to end
	if err, ok := tick.Await(closed, closeTimeout); ok {
		return err
	}
	return ErrStuck
}

// sync fsyncs all files and folders of the segment, and drops the files from the page cache, so that the read-back
// reads the disk.
func (b *builder) sync() error {
	// This descriptor has been open since the file was created, so its fsync reports every failed write-back.
	if err := b.space.vlog.Sync(); err != nil {
		return err
	}

	b.space.close()
	entries, err := os.ReadDir(b.seg.dir)
	if err != nil {
		return err
	}

	for _, e := range entries {
		if err := syncAndForget(filepath.Join(b.seg.dir, e.Name())); err != nil {
			return err
		}
	}

	if err := durable.SyncDir(b.seg.dir); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(b.seg.dir))
}

func syncAndForget(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), pagecache.Forget(f), f.Close())
}

// files lists the files of a closed database, with the checksums of the small ones.
func files(dir string) ([]File, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	var list []File
	for _, e := range entries {
		f := File{Name: e.Name()}
		if !isSealedFile(f.Name) {
			continue
		}

		info, err := e.Info()
		if err != nil {
			return nil, err
		}

		f.Size = info.Size()

		// Value logs are large, and their batches have checksums of their own.
		if !isValueLog(f.Name) {
			if f.Sum, err = fileSum(filepath.Join(dir, f.Name)); err != nil {
				return nil, err
			}
		}
		list = append(list, f)
	}

	return list, nil
}

func isValueLog(name string) bool { return strings.HasSuffix(name, ".vlog") }

// isSealedFile reports whether a file belongs to a sealed segment. Badger may change its files LOCK and DISCARD later.
func isSealedFile(name string) bool {
	return isValueLog(name) || strings.HasSuffix(name, ".sst") || name == "MANIFEST" || name == "KEYREGISTRY"
}

// readBack opens the closed segment read-only, admits readers again, and compares the whole segment with its summary.
func (l *Log) readBack(s *segment, summary *Summary, task *background.Task) (err error) {
	if summary.Files, err = files(s.dir); err != nil {
		return err
	}

	l.opens.makeReadable(s, summary)
	db, err := s.open()
	if err != nil {
		return err
	}

	s.admitReaders(db)
	if _, err := s.acquire(); err != nil {
		return err
	}
	defer s.release()
	return verify(context.Background(), s, summary, db, s.markCorrupt, func(int) error { task.Yield(); return nil }, task)
}

// openSealed opens the database of a segment that has passed checkFiles, so it never reports an error as damage. Badger
// reduces the causes of errors to text, or panics. openSealed recovers, and restores the cause of a shortage.
func openSealed(o badger.Options) (db *badger.DB, err error) {
	defer func() {
		if p := recover(); p != nil {
			db, err = nil, fmt.Errorf("badger: %v", p)
		}
		err = withShortage(err)
	}()
	return badger.OpenManaged(o)
}
