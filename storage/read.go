package storage

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/internal/keyring"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Read appends stored batches to dst, starting with the one that contains offset from. It returns about maxBytes, but
// at least one batch if there is one. next is the offset after the last batch, and records is the number of offsets in
// them. At the end of the partition, Read returns no batches and no error. It stops before a damaged batch, and fails
// only if that contains from. Errors wrap ErrTrimmed, ErrRange, ErrCorrupt or ErrClosed.
func (l *Log) Read(id topic.PartitionID, from topic.Offset, maxBytes int, dst []byte) (out []byte, next topic.Offset,
	records uint32, err error) {
	p := l.part(id)
	if p == nil {
		p = &part{id: id} // nothing was appended yet
	}

	var room [16]Batch
	bs, hot, err := p.inTail(from, maxBytes, room[:0])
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

// PaceRead counts the stored bytes by which a client has advanced from an offset, and returns how long it should wait
// for more. Only reads of sealed segments wait. It is not for leased records, whose time would run out meanwhile.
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
	s, db, extent, err := l.enter(id, from)
	if err != nil {
		return dst, from, 0, err
	}
	defer s.leave()

	r := coldRead{part: id, from: from, next: from, end: extent.Next, maxBytes: maxBytes, out: dst, start: len(dst),
		publishers: s.publishers(), cipher: s.cipher()}
	err = guarded(s.markCorrupt, func() error {
		txn := db.NewTransactionAt(timestamp, false)
		defer txn.Discard()
		return r.run(txn)
	})

	if err = cmp.Or(r.damage, err); err != nil {
		err = fmt.Errorf("read partition %d at %d, in segment %s: %w", id, r.next, s.name(), l.noteDamage(s, err))
		if r.records == 0 { // else the next read reports it
			return dst, from, 0, err
		}
	}

	if maxBytes > 0 { // else it is a step of a search, and no reason to read ahead
		s.readSome(len(r.out) - r.start)
	}
	return r.out, r.next, r.records, nil
}

// enter finds the segment that contains a record and opens it for reading. The caller must call leave. If the segment
// is deleted in between, because it was trimmed or merged, enter searches again.
func (l *Log) enter(id topic.PartitionID, offset topic.Offset) (*segment, *badger.DB, Extent, error) {
	for {
		s, extent := l.set.find(id, offset)
		if s == nil {
			return nil, nil, Extent{}, l.missing(id, offset)
		}

		db, err := s.enter()
		if errors.Is(err, errGone) {
			if now, _ := l.set.find(id, offset); now == s {
				return nil, nil, Extent{}, ErrClosed
			}
			continue
		}

		if err != nil {
			return nil, nil, Extent{}, fmt.Errorf("read partition %d at %d: %w", id, offset, l.noteDamage(s, err))
		}
		return s, db, extent, nil
	}
}

// missing returns the reason why no segment contains an offset.
func (l *Log) missing(id topic.PartitionID, offset topic.Offset) error {
	if p := l.part(id); p != nil {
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
	full     bool
	damage   error // of the last batch that could not be parsed

	publishers batch.Publishers // of the segment
	cipher     *keyring.Cipher
	batch      batch.Batch
}

// run reads the value that contains the offset from, and the values after it.
func (r *coldRead) run(txn *badger.Txn) error {
	item, err := find(txn, r.part, r.from)
	for err == nil {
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
		item, err = txn.Get(key(r.part, r.next))
	}

	if errors.Is(err, badger.ErrKeyNotFound) {
		return fmt.Errorf("%w: no value contains this offset", ErrCorrupt)
	}
	return err
}

// collect appends the requested batches of one value.
func (r *coldRead) collect(value []byte) error {
	if len(value) == 0 {
		return fmt.Errorf("%w: empty value", ErrCorrupt)
	}

	for b := &r.batch; len(value) > 0; {
		rest, err := r.publishers.Parse(value, b)
		value = rest
		if err != nil {
			r.damage = fmt.Errorf("%w: %w", ErrCorrupt, err)
			if r.records > 0 {
				return r.damage
			}
			continue // from may be in a later batch; docs/decisions/0420 says why only the length leads there
		}

		if b.End() <= r.from {
			continue
		}
		if b.Partition != r.part || (b.BaseOffset != r.next && r.records > 0) || b.BaseOffset > r.next {
			return fmt.Errorf("%w: batch of partition %d at %d", ErrCorrupt, b.Partition, b.BaseOffset)
		}
		if r.records > 0 && len(r.out)-r.start+len(b.Raw) > r.maxBytes || b.Count > math.MaxUint32-r.records {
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

// find returns the value whose first batch is at or before offset.
func find(txn *badger.Txn, p topic.PartitionID, offset topic.Offset) (*badger.Item, error) {
	item, err := txn.Get(key(p, offset))
	if !errors.Is(err, badger.ErrKeyNotFound) {
		return item, err
	}

	o := badger.IteratorOptions{Reverse: true, PrefetchValues: false, Prefix: key(p, 0)[:8]}
	it := txn.NewIterator(o)
	it.Seek(key(p, offset))
	if !it.Valid() {
		it.Close()
		return nil, badger.ErrKeyNotFound
	}

	base := baseOf(it.Item().Key())
	it.Close()
	return txn.Get(key(p, base))
}
