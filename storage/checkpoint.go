package storage

import (
	"errors"
	"fmt"
	"iter"

	"github.com/cespare/xxhash/v2"
	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// ReadCheckpoint yields the chunks of the checkpoint at the head of a stopped log, or nothing if no segment is sealed.
// It only reads the folder.
func ReadCheckpoint(dir string, keys *keyring.Ring) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		found, err := scanKeeping(dir, keys, dropExtents)
		if err != nil {
			yield(nil, err)
			return
		}
		if len(found.sealed) == 0 {
			return
		}

		l := newLog(Options{Dir: dir})
		l.checkpointOf(found.sealed[len(found.sealed)-1])(yield)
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

// checkpointOf yields the chunks of a sealed segment's checkpoint. It opens the segment separately from other readers.
// If the checksum of all chunks is wrong, it yields an error after the last chunk. A chunk is valid until the next one.
func (l *Log) checkpointOf(s *segment) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		err := l.opens.separately(s, func(own *segment, db *badger.DB) error {
			return own.readChunks(db, func(chunk []byte) bool { return yield(chunk, nil) })
		})
		if err != nil {
			yield(nil, fmt.Errorf("checkpoint of segment %s: %w", s.name(), err))
		}
	}
}

// readChunks yields the chunks until yield returns false. After the last one, it compares their checksum.
func (s *segment) readChunks(db *badger.DB, yield func([]byte) bool) error {
	summary := s.summary.Load()
	sum := xxhash.New()
	var chunk []byte
	for n := range summary.Chunks {
		err := s.view(db, func(txn *badger.Txn) error {
			item, err := txn.Get(key(checkpointID, topic.Offset(n)))
			if err == nil {
				// Badger's value is valid only during the callback, so copy it.
				keep := func(plain []byte) error { chunk = append(chunk[:0], plain...); return nil }
				err = item.Value(func(value []byte) error { return withPlain(summary.cipher, item.Key(), value, keep) })
			}

			// The summary says that this chunk exists, so a missing key is damage.
			if errors.Is(err, badger.ErrKeyNotFound) {
				err = ErrCorrupt
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("chunk %d: %w", n, err)
		}

		_, _ = sum.Write(chunk)
		if !yield(chunk) {
			return nil
		}
	}

	if summary.Chunks > 0 && sum.Sum64() != summary.ChunkSum {
		return fmt.Errorf("%w: it is not the one that was sealed", ErrCorrupt)
	}
	return nil
}
