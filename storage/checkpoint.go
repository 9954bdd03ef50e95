package storage

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"github.com/cespare/xxhash/v2"
	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/topic"
)

// ReadCheckpoint yields the chunks of the checkpoint at the head of a stopped log, or nothing if no segment is sealed.
// It only reads the folder.
func ReadCheckpoint(dir string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		f, err := scan(dir)
		if err != nil {
			yield(nil, err)
			return
		}
		if len(f.sealed) == 0 {
			return
		}
		l := &Log{options: Options{Dir: dir}}
		l.options.setDefaults()
		l.checkpointOf(f.sealed[len(f.sealed)-1])(yield)
	}
}

// Checkpoint yields the chunks of the checkpoint at the head, as they were passed to Rotate. An error ends the
// iteration; it wraps ErrCorrupt if the segment is damaged. A chunk is valid until the next one.
func (l *Log) Checkpoint() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		if list := l.committed(); len(list) > 0 {
			l.checkpointOf(list[len(list)-1])(yield)
		}
	}
}

// readChunks yields the checkpoint of a sealed segment.
func readChunks(db *badger.DB, s *segment, yield func([]byte, error) bool) {
	name := filepath.Base(s.dir)
	txn := db.NewTransactionAt(timestamp, false)
	defer txn.Discard()
	var buf []byte
	for n := range s.summary.Load().Chunks {
		err := guarded(s.markCorrupt, func() error {
			item, err := txn.Get(key(checkpointID, topic.Offset(n)))
			if err == nil {
				buf, err = item.ValueCopy(buf)
			}
			if errors.Is(err, badger.ErrKeyNotFound) {
				err = ErrCorrupt
			}
			return err
		})
		if err != nil {
			yield(nil, fmt.Errorf("checkpoint of segment %s, chunk %d: %w", name, n, err))
			return
		}
		if !yield(buf, nil) {
			return
		}
	}
}

// checkpointOf yields the chunks of a sealed segment's checkpoint. It opens the segment separately from other readers.
// If the checksum of all chunks is wrong, it yields an error after the last chunk. A chunk is valid until the next one.
func (l *Log) checkpointOf(s *segment) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		m, corrupt := s.summary.Load(), false
		own := newSealed(s.dir, m)
		db, err := l.opener(own, m, func(error) { corrupt = true })()
		if err != nil {
			yield(nil, err)
			return
		}
		sum, more := xxhash.New(), true
		readChunks(db, own, func(chunk []byte, err error) bool {
			_, _ = sum.Write(chunk)
			more = yield(chunk, err) && err == nil
			return more
		})
		if more && m.Chunks > 0 && sum.Sum64() != m.ChunkSum {
			yield(nil, fmt.Errorf("checkpoint of segment %s: %w: it is not the one that was sealed", s.name(),
				ErrCorrupt))
		}
		if !corrupt && !own.isCorrupt() { // otherwise Badger would hang in Close
			_ = db.Close()
		}
	}
}
