package storage

import (
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"

	"github.com/cespare/xxhash/v2"
	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// builder writes one segment: the active one, the next one, or the result of a merge. Only one goroutine uses it at a
// time.
type builder struct {
	seg       *segment
	db        *badger.DB
	contents  Contents
	space     reservation
	shortener batch.Shortener
	logged    *firstError
	written   int              // how many of the batches passed to write are written
	values    values           // the values of the current write; the next write reuses their memory
	task      *background.Task // paces writing and sealing; nil = full speed

	flushHasFailed  bool   // see secureLastTable
	checkpointBytes int    // how much of the checkpoint is written
	panicsBefore    uint64 // the value of guard.Recovered when the builder was created; see Log.seal
}

// firstError keeps the first error that Badger has logged, because Badger does not return the errors of its background
// work.
type firstError struct {
	mu    sync.Mutex
	first error // Guarded by mu.
}

func (e *firstError) note(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.first == nil {
		e.first = err
	}
}

func (e *firstError) err() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.first
}

// newBuilder is emptyBuilder and openBuilder.
func (l *Log) newBuilder(id plan.ID, ballast int64, spare uint64) (*builder, error) {
	b := l.emptyBuilder(id)
	if err := l.openBuilder(b, ballast, spare); err != nil {
		return nil, err
	}
	return b, nil
}

// emptyBuilder returns the builder of a segment that has no directory and no database yet.
func (l *Log) emptyBuilder(id plan.ID) *builder {
	d := l.freeFolder(id)
	b := &builder{seg: newSegment(d.path(l.options.Dir), d), panicsBefore: guard.Recovered()}
	b.seg.extents = map[topic.PartitionID]*Extent{}
	b.seg.buildCipher = l.options.Keys.NewCipher()
	return b
}

// openBuilder creates the directory of a segment and opens an empty database in it. ballast is the size of a file that
// reserves disk space until the database is closed. openBuilder fails unless spare bytes stay free after all that.
// After an error, it can be called again.
func (l *Log) openBuilder(b *builder, ballast int64, spare uint64) error {
	// The lock keeps this database from taking the space that closeBuilder has just freed for another one.
	l.space.Lock()
	defer l.space.Unlock()

	err := RoomFor(l.options.Dir, openBytes(l.options.SegmentBytes, ballast)+spare)
	if err == nil {
		err = mkdirForBadger(b.seg.dir)
	}

	if err == nil {
		b.space = reservation{dir: b.seg.dir, ballast: ballast}
		b.logged = &firstError{}
		err = failpoint.Step("segment.open", func() error { return b.create(l) })
		if err != nil {
			err = errors.Join(err, b.discard(), os.RemoveAll(b.seg.dir))
			b.db = nil
		}
	}

	if err != nil {
		return fmt.Errorf("new segment %s: %w", b.seg.ID, err)
	}

	b.seg.admitReaders(b.db)
	return nil
}

// create opens an empty database in the segment's folder, and reserves disk space for its files.
func (b *builder) create(l *Log) error {
	log := badgerLog{l.options.Logger.With("segment", filepath.Base(b.seg.dir)), b.logged.note}
	o := segmentOptions(b.seg.dir, l.options.SegmentBytes, log)
	if err := makeDiscard(b.seg.dir); err != nil {
		return err
	}

	if err := catchDiskFull(func() (err error) { b.db, err = badger.OpenManaged(o); return err }); err != nil {
		b.db = nil // Badger sometimes also returns a database, which panics when it is closed
		return err
	}

	return b.space.open(roomStep(l.options.SegmentBytes), &o)
}

// mkdirForBadger makes the folder of a new database, if the process can open enough files for one. Badger ends the
// process if it runs out of them at certain steps.
func mkdirForBadger(dir string) error {
	const needed = 16 // includes the files for sealing, and for the input of a merge
	if err := checkDescriptors(filepath.Dir(dir), needed); err != nil {
		return err
	}

	return os.Mkdir(dir, 0o700)
}

// makeDiscard creates the file for Badger's garbage statistics. If Badger itself fails to create it, it ends the
// process instead of returning an error (InitDiscardStats).
func makeDiscard(dir string) error {
	const size = 1 << 20 // the size that Badger uses
	f, err := os.OpenFile(filepath.Join(dir, "DISCARD"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// releaseSpace closes the value log and deletes the ballast of a segment that will not be sealed.
func (b *builder) releaseSpace() {
	b.space.close()
	_ = b.space.dropBallast() // otherwise it is deleted with the folder
}

// discard closes the database of a segment that will not be used and has no readers. The next start deletes its folder.
func (b *builder) discard() error {
	b.releaseSpace()
	if b.db == nil || b.seg.isCorrupt() {
		return nil
	}
	if err := dropAndClose(b.db); errors.Is(err, ErrStuck) {
		return err
	}
	return nil // its data is not needed, so other errors do not matter
}

// write adds batches, sorted by partition and base offset. After an error because of a full disk, call it again with
// the same batches, and it continues where it stopped.
func (b *builder) write(sorted []Batch, m *metrics) error {
	// A paced write takes smaller steps, because it can yield only between two of them.
	step := uint64(chunkBytesMin)
	if b.task != nil {
		step = valueBytesMax
	}

	for b.written < len(sorted) {
		b.task.Yield()
		b.values.fill(sorted[b.written:], &b.shortener, b.seg.buildCipher, step, b.space.memtableSize/2)
		if err := b.writeValues(m); err != nil {
			return err
		}
		b.written += int(b.values.contents.Batches)
	}

	b.written = 0
	b.values.release()
	return nil
}

// writeValues writes b.values, which fit into half a memtable. If the disk is full, it changes nothing.
func (b *builder) writeValues(m *metrics) error {
	vs := &b.values

	// Reserve the space first: Badger writes to mapped files, where a full disk causes a signal instead of an error.
	if err := b.space.need(vs.bytes, len(vs.list), vs.tableBytes); err != nil {
		return err
	}
	if err := failpoint.Step("storage.write", func() error { return vs.writeTo(b.db, m) }); err != nil {
		return err
	}
	if err := b.logged.err(); err != nil {
		return err
	}

	// Have the kernel begin to write the full pages to disk. That does not make them durable yet.
	b.space.startWriting(vs.list)

	// Readers find records through the extents, so these grow only now that Badger has the values.
	b.seg.mu.Lock()
	defer b.seg.mu.Unlock()

	b.contents.join(vs.contents)
	b.seg.table = b.shortener.Publishers
	b.seg.expiresMs.Store(b.contents.ExpiresMs)
	for _, v := range vs.list {
		e := b.seg.extents[v.batches[0].Partition]
		if e == nil {
			e = &Extent{}
			b.seg.extents[v.batches[0].Partition] = e
		}
		for i := range v.batches {
			e.grow(&v.batches[i])
		}
	}

	return nil
}

// writeCheckpoint writes the owner's state at the end of the segment. It returns the number of chunks, and their
// checksum before encryption. retry runs the steps that need disk space.
func (b *builder) writeCheckpoint(chunks iter.Seq[[]byte], retry retryFunc) (count, sum uint64, err error) {
	if chunks == nil {
		return 0, 0, nil
	}

	wb := b.db.NewWriteBatchAt(timestamp)
	defer func() { wb.Cancel() }() // a closure, because wb is replaced after each flush

	hash := xxhash.New()
	pending := 0
	for chunk := range chunks {
		at := key(checkpointID, topic.Offset(count))
		value := b.seg.buildCipher.Seal(nil, chunk, at)

		if err := retry(func() error { return b.space.need(len(value), 1, tableBytes(len(value))) }); err != nil {
			return count, 0, err
		}
		if err := wb.Set(at, value); err != nil {
			return count, 0, err
		}

		_, _ = hash.Write(chunk)
		count++
		b.checkpointBytes += len(chunk)
		pending += len(chunk)

		// Flush from time to time, so that a large checkpoint is never in memory as a whole.
		if pending >= chunkBytesMax {
			if err := wb.Flush(); err != nil {
				return count, 0, err
			}
			wb = b.db.NewWriteBatchAt(timestamp)
			pending = 0
		}
	}

	return count, hash.Sum64(), wb.Flush()
}

// checkpointID replaces the partition ID in the keys of a checkpoint's chunks. The offset is then the chunk's number.
const checkpointID = topic.PartitionID(1<<64 - 1)

// isShortage reports whether an error means a shortage that may end: of disk space, file descriptors or memory.
func isShortage(err error) bool { return durable.IsShortage(err) && !errors.Is(err, ErrFailed) }

// catchDiskFull runs a step that writes to new memory-mapped files in this goroutine. If the disk has no free block for
// a page, it returns ENOSPC instead of letting the signal end the process.
func catchDiskFull(step func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		p := recover()
		if _, fault := p.(interface{ Addr() uintptr }); fault {
			err = fmt.Errorf("write to a new file: %w", syscall.ENOSPC)
		} else if p != nil {
			panic(p)
		}
	}()
	return withShortage(step())
}

// withShortage recognises a shortage in the text of an error from Badger, and wraps the matching errno. Badger does not
// wrap the causes of its errors.
func withShortage(err error) error {
	for _, cause := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.ENFILE, syscall.EMFILE, syscall.ENOMEM} {
		if err != nil && !durable.IsShortage(err) && strings.Contains(err.Error(), cause.Error()) {
			return fmt.Errorf("%w: %w", cause, err)
		}
	}
	return err
}
