package storage

import (
	"errors"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CountBytes is like PartitionBytes, but for callers that delete records based on the result, and so must not get too
// high a number. Instead of estimating the size of the partly trimmed segment, it adds up the values there. It leaves
// out the value with the last trimmed record, and the whole segment if a merge has just replaced it.
func (l *Log) CountBytes(id topic.PartitionID) (uint64, error) {
	low := l.LowOffset(id)
	bytes := l.PartitionBytes(id)
	s, e := l.set.find(id, low)
	if s == nil || low == e.Base {
		return bytes, nil
	}

	// Replace the estimate for this segment by the sizes of its values. The iterator reads only their keys.
	bytes -= min(bytes, e.bytesFrom(low))
	db, err := s.acquire()
	if errors.Is(err, errGone) {
		return bytes, nil
	} else if err != nil {
		return 0, l.Scrubber.noteDamage(s, err)
	}
	defer s.release()

	err = s.view(db, func(txn *badger.Txn) error {
		it := txn.NewIterator(badger.IteratorOptions{Prefix: key(id, 0)[:8]})
		defer it.Close()
		for it.Seek(key(id, low)); it.Valid() && baseOf(it.Item().Key()) < e.Next; it.Next() {
			bytes += fullBytes(it.Item())
		}
		return nil
	})

	return bytes, l.Scrubber.noteDamage(s, err)
}
