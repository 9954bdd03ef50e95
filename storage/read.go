package storage

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// Read appends stored batches to dst, starting with the one that contains offset from. It returns about maxBytes, but
// at least one batch if there is one. next is the offset after the last batch, and records is the number of offsets in
// them. At the end of the partition, Read returns no batches and no error. It stops before a damaged batch, and fails
// only if that contains from. Errors wrap ErrTrimmed, ErrRange, ErrCorrupt or ErrClosed.
func (l *Log) Read(id topic.PartitionID, from topic.Offset, maxBytes int, dst []byte) (out []byte, next topic.Offset,
	records uint32, err error) {
	p := l.partition(id)
	if p == nil {
		p = &partition{id: id} // nothing was appended yet
	}

	// inTail only collects references, usually on the stack. The bytes are copied outside the partition's lock.
	var buf [16]Batch
	bs, hot, err := p.inTail(from, maxBytes, buf[:0])
	if err != nil {
		return dst, from, 0, err
	}
	if !hot {
		l.metrics.cold()
		return l.readCold(id, from, maxBytes, dst)
	}

	next = from
	for i := range bs {
		dst = append(dst, bs[i].Raw...)
		next = bs[i].End()
		records += bs[i].Count
	}
	return dst, next, records, nil
}

// pacedBytesMin is the size from which a read is worth pacing.
const pacedBytesMin = 16 << 10

// PaceRead counts the stored bytes that a client has read from an offset on, and returns how long the client should
// wait before its next read. Only reads of sealed segments wait. Do not use it for leased records, whose leases would
// run out meanwhile.
func (l *Log) PaceRead(id topic.PartitionID, from topic.Offset, bytes int) time.Duration {
	if bytes < pacedBytesMin {
		return 0
	}
	if s, _ := l.set.find(id, from); s == nil || s.summary.Load() == nil {
		return 0
	}
	return l.scheduler.ColdRead(bytes)
}

// readCold reads from the segment that contains the offset.
func (l *Log) readCold(id topic.PartitionID, from topic.Offset, maxBytes int, dst []byte) (out []byte,
	next topic.Offset, records uint32, err error) {
	s, db, extent, err := l.acquire(id, from)
	if err != nil {
		return dst, from, 0, err
	}
	defer s.release()

	r := coldRead{part: id, from: from, next: from, end: extent.Next, maxBytes: maxBytes, out: dst, start: len(dst),
		publishers: s.publishers(), cipher: s.cipher()}
	err = guarded(s.markCorrupt, func() error {
		txn := db.NewTransactionAt(timestamp, false)
		defer txn.Discard()
		return r.run(txn)
	})

	// Damage is recorded even if the read has got past it. If there are intact records, the caller gets them, and meets
	// the error when it reads the damaged offset itself.
	if err = cmp.Or(r.damage, err); err != nil {
		err = fmt.Errorf("read partition %d at %d, in segment %s: %w", id, r.next, s.name(), l.Scrubber.noteDamage(s, err))
		if r.records == 0 {
			return dst, from, 0, err
		}
	}

	// A search reads single batches with maxBytes 0, which is no reason to read ahead.
	if maxBytes > 0 {
		l.noteRead(s, len(r.out)-r.start)
	}
	return r.out, r.next, r.records, nil
}

// acquire finds the segment that contains a record and opens it for reading. The caller must call release. If the
// segment is deleted in between, because it was trimmed or merged, acquire searches again.
func (l *Log) acquire(id topic.PartitionID, offset topic.Offset) (*segment, *badger.DB, Extent, error) {
	for {
		s, extent := l.set.find(id, offset)
		if s == nil {
			return nil, nil, Extent{}, l.missing(id, offset)
		}

		db, err := s.acquire()
		if errors.Is(err, errGone) {
			// A segment that is gone but still in the set means that the whole log was closed.
			if now, _ := l.set.find(id, offset); now == s {
				return nil, nil, Extent{}, ErrClosed
			}
			continue
		}

		if err != nil {
			return nil, nil, Extent{}, fmt.Errorf("read partition %d at %d: %w", id, offset, l.Scrubber.noteDamage(s, err))
		}
		return s, db, extent, nil
	}
}

// missing returns the reason why no segment contains an offset.
func (l *Log) missing(id topic.PartitionID, offset topic.Offset) error {
	if p := l.partition(id); p != nil {
		if _, _, err := p.inTail(offset, 0, nil); err != nil {
			return err // trimmed or dropped in the meantime
		}
	}
	return fmt.Errorf("read partition %d at %d: %w: no segment contains this offset", id, offset, ErrCorrupt)
}

// coldRead collects batches from consecutive values.
type coldRead struct {
	part     topic.PartitionID
	from     topic.Offset
	end      topic.Offset // end of the partition's records in the segment; none below it may be missing
	maxBytes int
	out      []byte
	start    int // where this read started to append to out
	next     topic.Offset
	records  uint32
	full     bool  // the read has reached its limit
	damage   error // the error of the last batch that could not be parsed

	publishers batch.Publishers // the segment's table for short batches
	cipher     *keyring.Cipher
	batch      batch.Batch
}

// run reads the value that contains the offset from, and the values after it.
func (r *coldRead) run(txn *badger.Txn) error {
	item, err := find(txn, r.part, r.from)
	for err == nil && !r.leaves(item) {
		before := r.next
		if err := item.Value(func(value []byte) error {
			readAhead(value)
			return withPlain(r.cipher, item.Key(), value, r.collect)
		}); err != nil {
			return err
		}

		if r.full || r.next >= r.end {
			return nil
		}
		if r.next == before {
			return fmt.Errorf("%w: a value contains no record of the expected range", ErrCorrupt)
		}

		// Offsets are dense, so the next value must begin exactly where this one ended.
		item, err = txn.Get(key(r.part, r.next))
	}

	if errors.Is(err, badger.ErrKeyNotFound) {
		return fmt.Errorf("%w: no value contains this offset", ErrCorrupt)
	}
	return err
}

// leaves reports whether a large read should leave a value to the next one, because only a part of it would fit. Both
// reads would have to decrypt and check that value.
func (r *coldRead) leaves(item *badger.Item) bool {
	collected := len(r.out) - r.start
	return collected >= valueBytesMax/2 && collected+int(fullBytes(item)) > r.maxBytes
}

// collect appends the requested batches of one value to r.out. It sets r.full when the read must end.
func (r *coldRead) collect(value []byte) error {
	if len(value) == 0 {
		return fmt.Errorf("%w: empty value", ErrCorrupt)
	}

	if r.records == 0 {
		value = r.seek(value)
	}

	for b := &r.batch; len(value) > 0; {
		rest, err := r.publishers.Parse(value, b)
		value = rest
		if err != nil {
			r.damage = fmt.Errorf("%w: %w", ErrCorrupt, err)
			if r.records > 0 {
				return r.damage
			}

			// Nothing is collected yet, so the wanted offset may be in a later, intact batch. Parse skips the damaged one by its
			// length. Searching for the next batch could find one forged inside a record (docs/internals/storage.md).
			continue
		}

		if b.End() <= r.from {
			continue
		}

		// The first batch may begin before the wanted offset. Every later one must follow without a gap.
		if b.Partition != r.part || (b.BaseOffset != r.next && r.records > 0) || b.BaseOffset > r.next {
			return fmt.Errorf("%w: batch of partition %d at %d", ErrCorrupt, b.Partition, b.BaseOffset)
		}

		// The first batch is taken whatever its size.
		tooLarge := r.records > 0 && len(r.out)-r.start+len(b.Raw) > r.maxBytes
		countOverflows := b.Count > math.MaxUint32-r.records
		if tooLarge || countOverflows {
			r.full = true
			return nil
		}

		r.out = append(r.out, b.Raw...)
		r.next = b.End()
		r.records += b.Count
		r.full = len(r.out)-r.start >= r.maxBytes
		if r.full {
			return nil
		}
	}

	return nil
}

// seek drops most of the batches before the wanted offset from a value. A value can have thousands, and checking each
// would cost far more than the read of a single record. It moves only to intact batches, and leaves damage to collect.
func (r *coldRead) seek(value []byte) []byte {
	for _, stride := range []int{128, 16} {
		for {
			ahead := r.publishers.Skip(value, stride)
			if len(ahead) == 0 {
				break
			}

			_, err := r.publishers.Parse(ahead, &r.batch)
			if err != nil || r.batch.Partition != r.part || r.batch.BaseOffset > r.from {
				break
			}
			value = ahead
		}
	}

	return value
}

// find returns the last value of a partition that begins at or before offset.
func find(txn *badger.Txn, p topic.PartitionID, offset topic.Offset) (*badger.Item, error) {
	item, err := txn.Get(key(p, offset))
	if !errors.Is(err, badger.ErrKeyNotFound) {
		return item, err
	}

	// No value begins exactly there, so seek backwards within the partition.
	o := badger.IteratorOptions{Reverse: true, PrefetchValues: false, Prefix: key(p, 0)[:8]}
	it := txn.NewIterator(o)
	it.Seek(key(p, offset))
	if !it.Valid() {
		it.Close()
		return nil, badger.ErrKeyNotFound
	}

	// The iterator's item is invalid once the iterator is closed, so get the value by its key.
	base := baseOf(it.Item().Key())
	it.Close()
	return txn.Get(key(p, base))
}
