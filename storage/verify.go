package storage

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/pagecache"
	"github.com/waxwing-mq/waxwing/internal/prefetch"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// pacer limits the speed of reading a segment. It is called with the number of bytes that were read. nil = no limit.
type pacer func(bytes int) error

// verify reads a whole segment and compares it with its summary: the CRC of each batch, dense offsets, extents,
// counts, digest and checkpoint. onCorrupt is called as in guarded. pace slows the reading, and task the
// comparing. A difference is reported as ErrCorrupt.
func verify(ctx context.Context, s *segment, summary *Summary, db *badger.DB, onCorrupt func(), pace pacer,
	task *background.Task) (err error) {
	err = warm(s.dir, summary, pace)
	if err == nil {
		err = guarded(onCorrupt, func() error {
			return compare(ctx, summary, db, func(topic.PartitionID, topic.Offset, []byte) error { task.Yield(); return nil })
		})
	}
	if err != nil {
		return fmt.Errorf("verify segment %s: %w", s.name(), err)
	}
	return nil
}

// compare reads every value in key order, and compares the database with its summary. It passes each intact value,
// decrypted, to checked.
func compare(ctx context.Context, summary *Summary, db *badger.DB,
	checked func(topic.PartitionID, topic.Offset, []byte) error) error {
	v := verifier{want: summary, sum: xxhash.New()}
	txn := db.NewTransactionAt(timestamp, false)
	defer txn.Discard()

	// Prefetching is off: Badger would read in its own goroutines, where the fault of a bad block cannot be recovered.
	it := txn.NewIterator(badger.IteratorOptions{})
	defer it.Close()

	for it.Rewind(); it.Valid(); it.Next() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := v.item(it.Item(), checked); err != nil {
			return err
		}
	}

	return v.end()
}

// verifier compares values in key order with a summary.
type verifier struct {
	want   *Summary
	got    Contents
	extent Extent // the extent that is being read
	next   int    // index of the next extent in want.Extents
	chunks uint64
	sum    *xxhash.Digest
	batch  batch.Batch
}

// item checks one value of a database, and passes it on.
func (v *verifier) item(item *badger.Item, checked func(topic.PartitionID, topic.Offset, []byte) error) error {
	id := partitionOf(item.Key())
	base := baseOf(item.Key())
	check := func(value []byte) (err error) {
		if id == checkpointID {
			err = v.chunk(uint64(base), value)
		} else {
			err = v.value(id, base, value)
		}
		if err != nil {
			return err
		}
		return checked(id, base, value)
	}

	return item.Value(func(value []byte) error {
		// A small page cache has already lost the value again, and would read it one page at a time.
		readAhead(value)
		return withPlain(v.want.cipher, item.Key(), value, check)
	})
}

// chunk checks one chunk of the checkpoint.
func (v *verifier) chunk(number uint64, value []byte) error {
	if number != v.chunks {
		return fmt.Errorf("%w: chunk %d of the checkpoint follows chunk %d", ErrCorrupt, number, v.chunks)
	}
	v.chunks++
	_, _ = v.sum.Write(value)
	return nil
}

// value checks complete batches of one partition.
func (v *verifier) value(id topic.PartitionID, base topic.Offset, value []byte) error {
	if id != v.extent.Partition {
		if err := v.closeExtent(); err != nil {
			return err
		}
	}
	v.got.Values++
	return v.batches(value, id, base)
}

// batches checks that the batches of a value are intact, begin at its key, and continue the current extent.
func (v *verifier) batches(value []byte, id topic.PartitionID, base topic.Offset) error {
	prefetch.Bytes(value[:min(len(value), valueBytesWanted)])
	for b := &v.batch; len(value) > 0; {
		rest, err := v.want.Publishers.Parse(value, b)
		if err != nil {
			return fmt.Errorf("partition %d at %d: %w: %w", id, base, ErrCorrupt, err)
		}
		if b.Partition != id || b.BaseOffset != base || v.extent.Bytes > 0 && b.BaseOffset != v.extent.Next {
			return fmt.Errorf("partition %d at %d: %w: found a batch of partition %d at %d after offset %d", id,
				base, ErrCorrupt, b.Partition, b.BaseOffset, v.extent.Next)
		}

		v.extent.grow(&Batch{Partition: id, Base: b.BaseOffset, Count: b.Count, TimeMs: b.TimeMs, Raw: b.Raw})
		v.got.add(b.Raw, b.Len())
		base, value = b.End(), rest
	}

	return nil
}

// closeExtent compares the extent that was read with the summary.
func (v *verifier) closeExtent() error {
	got := v.extent
	v.extent = Extent{}
	if got.Bytes == 0 {
		return nil
	}
	if v.next == v.want.Extents.Len() || v.want.Extents.at(v.next) != got {
		return fmt.Errorf("%w: partition %d has records %d to %d, which differs from the summary", ErrCorrupt,
			got.Partition, got.Base, got.Next-1)
	}
	v.next++
	return nil
}

var errDigestDiffers = fmt.Errorf("%w: its digest differs", ErrCorrupt)

// end compares the totals.
func (v *verifier) end() error {
	if err := v.closeExtent(); err != nil {
		return err
	}

	totals := v.got
	totals.Digest = v.want.Contents.Digest // The digest is compared last, so its error means that all else is right.
	switch {
	case v.next != v.want.Extents.Len():
		return fmt.Errorf("%w: it has %d partitions, but had %d when it was sealed", ErrCorrupt, v.next,
			v.want.Extents.Len())
	case totals != v.want.Contents:
		return fmt.Errorf("%w: it has %+v, but had %+v when it was sealed", ErrCorrupt, v.got, v.want.Contents)
	case v.chunks != v.want.Chunks || v.chunks > 0 && v.sum.Sum64() != v.want.ChunkSum:
		return fmt.Errorf("%w: the checkpoint has changed since it was sealed (%d chunks, originally %d)", ErrCorrupt,
			v.chunks, v.want.Chunks)
	case v.got.Digest != v.want.Contents.Digest:
		return fmt.Errorf("%w: it is %v, but was %v when it was sealed", errDigestDiffers, v.got.Digest,
			v.want.Contents.Digest)
	}
	return nil
}

// Verify checks the log's folder of a stopped node, and calls report for each segment. It changes nothing. An error
// means that the folder itself could not be read, or that the process lacks a key, file descriptors or memory.
func Verify(ctx context.Context, dir string, keys *keyring.Ring, report func(SegmentStatus)) error {
	check := func(l *Log, s *segment) error { return l.Scrubber.verifyOnce(ctx, s, nil, nil) }
	return inspect(ctx, dir, keys, report, check)
}

// List is like Verify, but reads only the file SEALED of each segment, and none of its records.
func List(ctx context.Context, dir string, keys *keyring.Ring, report func(SegmentStatus)) error {
	return inspect(ctx, dir, keys, report, func(*Log, *segment) error { return nil })
}

// inspect reports every folder of a stopped log, with the result of check for the sealed segments.
func inspect(ctx context.Context, dir string, keys *keyring.Ring, report func(SegmentStatus),
	check func(*Log, *segment) error) error {
	found, err := scan(dir, keys)
	if err != nil {
		return err
	}

	l := newLog(Options{Dir: dir, Keys: keys})

	// A log without sealed segments loses nothing with its MANIFEST.
	if found.manifestErr != nil && len(found.sealed) > 0 {
		report(SegmentStatus{Name: ManifestFile, Dir: dir, State: StateCorrupt,
			Error: fmt.Sprintf("%v; the next start rebuilds it", found.manifestErr)})
	}

	for _, st := range slices.Concat(found.strays, found.unsealed) {
		report(st)
	}

	for _, s := range found.sealed {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		// A shortage says nothing about the segment, so it ends the inspection instead of being reported as damage.
		st := s.status()
		if err := check(l, s); isShortage(err) {
			return err
		} else if err != nil {
			st.Error = err.Error()
		}
		report(st)
	}

	return nil
}

// verifyOnce verifies a sealed segment and its file SEALED. It drops the files from the page cache before, so that it
// reads the disk, and after that, so that the cache keeps what readers need. If a read is running at that moment, the
// pages that readers have mapped stay in the cache.
func (sc *Scrubber) verifyOnce(ctx context.Context, s *segment, pace pacer, task *background.Task) error {
	summary := s.summary.Load()
	if err := sc.log.checkSummary(s.dir, summary); err != nil {
		return fmt.Errorf("verify segment %s: %w", s.name(), err)
	}

	// The kernel drops no mapped pages, and the read-back has mapped them all. The next reader opens the segment again.
	s.closeIdle()
	forget(s.dir, summary)
	defer forget(s.dir, summary)
	return sc.log.verifyFolder(ctx, s, pace, task)
}

// verifyFolder compares the database in a sealed segment's folder with its summary.
func (l *Log) verifyFolder(ctx context.Context, s *segment, pace pacer, task *background.Task) error {
	return l.opens.separately(s, func(own *segment, db *badger.DB) error {
		return verify(ctx, own, own.summary.Load(), db, own.markCorrupt, pace, task)
	})
}

// checkSummary compares the file SEALED with the summary in memory, because the next start needs the file.
func (l *Log) checkSummary(dir string, summary *Summary) error {
	text, err := os.ReadFile(filepath.Join(dir, summaryFile))
	if err != nil {
		return asDamage(err)
	}

	// If the decryption fails, the comparison fails too.
	if text, _, _ = l.options.Keys.OpenFile(text); !bytes.Equal(text, summary.append(nil)) {
		return fmt.Errorf("%w: %w since it was read", ErrCorrupt, errSummary)
	}
	return nil
}

// forget drops the segment's files from the page cache, except pages in use.
func forget(dir string, summary *Summary) {
	for _, file := range summary.Files {
		if f, err := os.Open(filepath.Join(dir, file.Name)); err == nil {
			_ = pagecache.Forget(f)
			_ = f.Close()
		}
	}
}
