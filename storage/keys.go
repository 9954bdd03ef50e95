package storage

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// With Options.Keys, each segment has a cipher of its own, for its values and for SEALED. A value is bound to its key
// in Badger. Counts, digests and checksums of batches are those of the plain data, so they are equal on all replicas.

// cipher returns the segment's cipher, or nil if the segment is not encrypted.
func (s *segment) cipher() *keyring.Cipher {
	if summary := s.summary.Load(); summary != nil {
		return summary.cipher
	}
	return s.buildCipher
}

var plainValues = sync.Pool{New: func() any { return new([]byte) }}

// withPlain decrypts a stored value and passes it to visit, which must not keep it. The same cipher has decrypted
// SEALED or written the value, so a failure means damage, and never a wrong key.
func withPlain(c *keyring.Cipher, key, value []byte, visit func([]byte) error) (err error) {
	if c == nil {
		return visit(value)
	}

	plain := plainValues.Get().(*[]byte)
	defer plainValues.Put(plain)
	if *plain, err = c.Open(slices.Grow((*plain)[:0], len(value)), value, key); err != nil {
		return fmt.Errorf("partition %d at %d: %w: %w", partitionOf(key), baseOf(key), ErrCorrupt, err)
	}
	return visit(*plain)
}

// Keys returns Options.Keys.
func (l *Log) Keys() *keyring.Ring { return l.options.Keys }

// KeysInUse counts the folders of segments for each key, including those that wait to be deleted.
func (l *Log) KeysInUse() map[keyring.ID]int {
	count := map[keyring.ID]int{}
	l.pins.mu.Lock()
	for _, s := range slices.Concat(l.pins.retired, l.set.segments()) {
		count[s.cipher().Key()]++
	}
	l.pins.mu.Unlock()

	l.Repairer.mu.Lock()
	defer l.Repairer.mu.Unlock()

	for _, st := range l.Repairer.strays {
		if st.Key != (keyring.ID{}) {
			count[st.Key]++
		}
	}
	return count
}

// Rekey reports whether a sealed segment up to number upTo is not encrypted with the current key. If so, it wakes the
// compactor, which rewrites all segments with an old key.
func (l *Log) Rekey(upTo uint64) bool {
	old := slices.ContainsFunc(sealedOf(l.set.segments()),
		func(s *segment) bool { return s.First <= upTo && l.hasOldKey(s) })
	if old {
		l.compactor.wake()
	}
	return old
}

func (l *Log) hasOldKey(s *segment) bool { return s.cipher().Key() != l.options.Keys.Current() }

// rekeyStep replaces one segment by a copy with the current key, and reports whether there was one. The copy has the
// same name and batches, so other nodes need not know. A pinned segment waits, because its files may be being copied.
func (l *Log) rekeyStep(ctx context.Context, r *replica) (bool, error) {
	for _, id := range r.Sealed {
		s := r.segments[id]
		if !l.hasOldKey(s) || !slices.Contains(r.Layout.Segments, id) {
			continue
		}

		mergeable := !slices.Contains(r.Damaged, id) && !s.mergeFailed.Load()
		if mergeable && !l.pins.has(id) {
			return true, l.merge(ctx, &plan.Merge{Output: id, Inputs: []plan.ID{id}, Checkpoint: true}, []*segment{s})
		}
	}
	return false, nil
}
