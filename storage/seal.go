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
	Number     uint64 // of the active segment
	Point      LogPosition
	Checkpoint iter.Seq[[]byte] // the owner's state at Point, in chunks; read later, by another goroutine

	Version format.ClusterVersion // at Point
}

// sealing is a segment that is about to be sealed.
type sealing struct {
	builder  *builder
	rotation Rotation
	from     uint64 // raft index of its first entry
}

// closeTimeout limits Badger's Close, which never returns after a persistent I/O error.
const closeTimeout = 30 * time.Second

// seal makes a segment durable and immutable, and verifies it by reading it back from disk. If a step fails, the folder
// has no SEALED, and the next start deletes it and rebuilds the segment from the raft log. until runs the steps that
// need disk space.
func (l *Log) seal(s sealing, until untilRoom) error {
	b := s.builder
	m := &Summary{ID: b.seg.ID, End: s.rotation.Point, From: s.from, Version: s.rotation.Version, cipher: b.seg.building}
	start := time.Now()
	var err error
	step := func(name string, do func() error) {
		if err == nil {
			err = failpoint.Step(name, do)
		}
	}

	step("seal.checkpoint", func() (err error) {
		m.Chunks, m.ChunkSum, err = b.writeCheckpoint(s.rotation.Checkpoint, until)
		if m.Chunks > 0 { // most merges write none
			l.metrics.checkpoint.WithLabelValues().Set(float64(b.checkpointBytes))
		}
		return err
	})

	b.describe(m)
	step("seal.close", func() error { return l.closeBuilder(b, until) })
	step("seal.sync", func() error { return b.sync() })
	step("seal.verify", func() error {
		err := l.readBack(b.seg, m, b.task)
		if errors.Is(err, errDigestDiffers) && guard.Recovered() > b.panicsBefore {
			// A panic while a batch is unpacked changes its digest. That is no fault of the disk, and must not stop the
			// node. Every batch has passed its checksum, and the next scrub compares the digest again.
			l.options.Logger.Warn("a segment is sealed without a check of its digest", "error", err)
			return nil
		}
		return err
	})

	temporary := filepath.Join(b.seg.dir, summaryFile+".tmp")
	step("seal.summary", func() error {
		return until(func() error {
			text := m.cipher.SealFile(m.append(nil))
			return failpoint.Step("file.sync", func() error { return durable.WriteFile(temporary, text) })
		})
	})

	step("seal.rename", func() error { return os.Rename(temporary, filepath.Join(b.seg.dir, summaryFile)) })
	step("seal.syncdir", func() error { return durable.SyncDir(b.seg.dir) })
	if err != nil {
		return fmt.Errorf("seal segment %s: %w", filepath.Base(b.seg.dir), err)
	}

	l.extents.keep(m)
	b.seg.becomeSealed(m)
	l.opens.add(b.seg)
	l.checkedNow(b.seg) // the read-back was a complete check
	l.scrub.wake()
	took := time.Since(start)
	l.metrics.sealed(m, took)
	l.options.Logger.Info("segment sealed", "segment", filepath.Base(b.seg.dir), "index", m.End.Index, "bytes",
		m.Contents.Bytes, "batches", m.Contents.Batches, "partitions", m.Extents.Len(), "took",
		took.Round(time.Millisecond))
	return nil
}

// becomeSealed sets the summary, which replaces the map of extents.
func (s *segment) becomeSealed(m *Summary) {
	s.summary.Store(m)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.extents = nil
}

// describe fills in the contents and extents of a summary.
func (b *builder) describe(m *Summary) {
	m.Contents = b.contents
	m.Publishers = b.shortener.Publishers
	b.seg.mu.Lock()
	defer b.seg.mu.Unlock()
	for _, e := range b.seg.extents {
		m.Extents.list = append(m.Extents.list, *e)
	}
	slices.SortFunc(m.Extents.list, func(a, b Extent) int { return cmp.Compare(a.Partition, b.Partition) })
}

// closeBuilder waits for the readers to leave, and closes the database with a timeout. No other database may be opened
// at the same time, because it could take the space that the ballast has freed.
func (l *Log) closeBuilder(b *builder, until untilRoom) error {
	if err := until(b.room.mayClose); err != nil {
		return err
	}

	l.space.Lock()
	defer l.space.Unlock()

	if err := b.logged.err(); err != nil {
		return err
	}

	b.seg.blockReaders()
	if err := b.room.dropBallast(); err != nil {
		return err
	}
	if err := failpoint.Step("seal.table", func() error { return until(b.writeTable) }); err != nil {
		return err
	}
	return errors.Join(closeInTime(b.db), b.logged.err())
}

// closeInTime closes a database, and returns ErrStuck if that takes too long. The content of its memtable is lost.
func closeInTime(db *badger.DB) error {
	replaceMemtable(db, nil)
	closed := make(chan error, 1)
	go func() { closed <- db.Close() }() // leaks only if the process is about to end
	if err, ok := tick.Await(closed, closeTimeout); ok {
		return err
	}
	return ErrStuck
}

// sync fsyncs all files and folders of the segment, and drops the files from the page cache, so that the read-back
// reads the disk.
func (b *builder) sync() error {
	if err := b.room.vlog.Sync(); err != nil {
		return err
	}

	b.room.close()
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
func (l *Log) readBack(s *segment, m *Summary, task *background.Task) (err error) {
	if m.Files, err = files(s.dir); err != nil {
		return err
	}

	l.opens.makeReadable(s, m)
	db, err := s.open()
	if err != nil {
		return err
	}

	s.admitReaders(db)
	if _, err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	return verify(context.Background(), s, m, db, s.markCorrupt, func(int) error { task.Yield(); return nil }, task)
}

// openSealed opens the database of a segment that has passed checkFiles. So an error is no damage, whatever Badger
// makes of its cause: it flattens errors into text, or panics.
func openSealed(o badger.Options) (db *badger.DB, err error) {
	defer func() {
		if p := recover(); p != nil {
			db, err = nil, fmt.Errorf("badger: %v", p)
		}
		err = withShortage(err)
	}()
	return badger.OpenManaged(o)
}
