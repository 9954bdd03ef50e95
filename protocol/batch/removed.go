package batch

import (
	"bytes"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Len returns the number of records that compaction has left in the batch.
func (m *Meta) Len() uint32 { return m.Count - uint32(m.Removed.Len()) }

// VoidMeta returns the header of a batch of count offsets with the flag Void. It has no records.
func VoidMeta(count uint32) Meta { return Meta{Flags: Void, Count: count, Removed: allOf(count)} }

// allOf is the set of the first count offsets.
func allOf(count uint32) Runs {
	var all RunBuilder
	all.Add(0, topic.Offset(count))
	return all.Runs()
}

// Offsets returns the offsets of the batch's records.
func (m *Meta) Offsets() Offsets { return Offsets{m.Removed.From(m.BaseOffset), m.BaseOffset} }

// Offsets counts through the offsets of a batch, without the removed ones.
type Offsets struct {
	removed RunCursor
	next    topic.Offset
}

// Next returns the offset of the next record. After the last one it returns the end of the batch.
func (o *Offsets) Next() topic.Offset {
	at := o.removed.NextOut(o.next)
	o.next = at + 1
	return at
}

// Each unpacks the batch and passes each record with its offset and encoding to visit, until that returns false.
func (b *Batch) Each(visit func(at topic.Offset, r *Record, raw []byte) bool) error {
	if err := b.Unpack(); err != nil {
		return err
	}
	return b.eachOf(b.Records, visit)
}

// eachOf is Each for a plain blob.
func (m *Meta) eachOf(blob []byte, visit func(at topic.Offset, r *Record, raw []byte) bool) error {
	var r Record
	records := Records(blob)
	offsets := m.Offsets()
	for at := offsets.Next(); at < m.End(); at = offsets.Next() {
		if !records.Next(&r) {
			return fmt.Errorf("%w: record %d is missing or unreadable", ErrCorrupt, at)
		}
		raw := blob[:len(blob)-len(records.Rest())]
		blob = records.Rest()
		if !visit(at, &r, raw) {
			break
		}
	}

	return nil
}

// withoutRemoved takes the removed records out of a blob that was compressed, and so has all records. It works in
// place.
func (m *Meta) withoutRemoved(blob []byte) ([]byte, error) {
	if m.Removed == "" {
		return blob, nil
	}
	all, removed, kept := Meta{Count: m.Count}, m.Removed.From(0), blob[:0]
	err := all.eachOf(blob, func(at topic.Offset, _ *Record, raw []byte) bool {
		if !removed.Has(at) {
			kept = append(kept, raw...)
		}
		return true
	})
	return kept, err
}

// emptyCountMax is the most offsets of one empty batch.
const emptyCountMax = math.MaxInt32

// Remover rewrites consecutive batches of a partition without some of their records, of which no byte stays. Adjacent
// batches that have no record left become one. The Canonical form of its output is part of the segment format,
// because replicas compare it.
type Remover struct {
	// NextRemoved returns the first offset to remove from at on. Calls have ascending offsets.
	NextRemoved func(at topic.Offset) topic.Offset
	From        topic.Offset // the output begins here, also in the middle of a batch
	ExpiredMs   int64        // records whose time to live has ended at this time are removed, too; 0 = none
	Compressor  *Compressor  // nil = it makes one when it needs it

	empty   Meta  // not written yet; Count 0 = none
	version uint8 // of the last batch that went into empty
}

// Append appends the rewritten form of stored batches. Call Flush after the last ones.
func (r *Remover) Append(dst, batches []byte) (_ []byte, err error) {
	var b Batch
	for len(batches) > 0 {
		if batches, err = Parse(batches, &b); err != nil {
			return nil, err
		}
		if b.End() <= r.From {
			continue
		}

		before := b.Meta
		if at := b.expiresMs(); b.BaseOffset < r.From || r.NextRemoved(b.BaseOffset) < b.End() ||
			at > 0 && at <= r.ExpiredMs {
			if err := r.remove(&b); err != nil {
				return nil, err
			}
		}

		switch {
		case b.Len() == 0:
			dst = r.addEmpty(dst, &b.Meta)
			r.version = b.Version()
		case b.Meta == before:
			dst = append(r.Flush(dst), b.Raw...)
		default:
			dst = AppendVersion(r.Flush(dst), b.Version(), &b.Meta, b.Records)
		}
	}

	return dst, nil
}

// remove changes b.Meta and b.Records.
func (r *Remover) remove(b *Batch) error {
	var kept, all []byte // a compressed blob has all offsets: all has an empty record in the place of each removed one
	base := max(b.BaseOffset, r.From)
	minTTLMs := uint64(0)
	unpacked := *b
	removed := RunBuilder{Base: base}
	next := base
	skipTo := func(at topic.Offset) {
		for removed.Add(next, at); next < at && IsCompressed(b.Records); next++ {
			all = AppendRecord(all, &Record{})
		}
	}

	err := unpacked.Each(func(at topic.Offset, record *Record, raw []byte) bool {
		if at < base || r.NextRemoved(at) == at || b.Expired(record, r.ExpiredMs) {
			return true
		}

		skipTo(at)
		kept = append(kept, raw...)
		next = at + 1
		if IsCompressed(b.Records) {
			all = append(all, raw...)
		}
		if ttl := ttlMs(record.TTL); b.MinTTLMs > 0 && ttl > 0 && (minTTLMs == 0 || ttl < minTTLMs) {
			minTTLMs = ttl
		}
		return true
	})

	skipTo(b.End())
	if IsCompressed(b.Records) && len(kept) > 0 {
		if r.Compressor == nil {
			r.Compressor = new(Compressor)
		}
		if packed, ok := r.Compressor.Append(nil, all); ok && len(packed)+len(repackedMark) < len(kept) {
			kept = append(packed, repackedMark...)
		}
	}

	cut := uint32(base - b.BaseOffset)
	b.BaseOffset = base
	b.Count -= cut
	b.BaseSequence += uint64(cut)
	b.Removed = removed.Runs()
	b.Records = kept
	b.MinTTLMs = minTTLMs
	return err
}

// repackedMark ends a blob that a Remover has compressed. It is an empty skippable frame, so decoders ignore it.
const repackedMark = "\x51\x2a\x4d\x18\x00\x00\x00\x00"

// Canonical returns the form of a stored batch that is the same on all replicas. That is the batch itself, unless a
// Remover has compressed it: then it is unpacked, because versions of zstd differ (docs/decisions/0830).
func Canonical(stored []byte) []byte {
	if !bytes.HasSuffix(stored, []byte(repackedMark)) {
		return stored
	}
	var b Batch
	if _, err := Parse(stored, &b); err != nil || b.Unpack() != nil {
		return stored // it is damaged, which its reader reports
	}
	return AppendVersion(nil, b.Version(), &b.Meta, b.Records)
}

// addEmpty adds a batch to the empty one. That gets the latest time, so times still never decrease.
func (r *Remover) addEmpty(dst []byte, m *Meta) []byte {
	if m.BaseOffset != r.empty.End() || uint64(r.empty.Count)+uint64(m.Count) > emptyCountMax {
		dst = r.Flush(dst)
	}
	if r.empty.Count == 0 {
		r.empty = Meta{Flags: Void, Partition: m.Partition, BaseOffset: m.BaseOffset}
	}
	r.empty.Count += m.Count
	r.empty.TimeMs = m.TimeMs
	r.empty.Flags = r.empty.Flags & m.Flags
	return dst
}

// Flush appends the empty batch that Append has held back, if there is one.
func (r *Remover) Flush(dst []byte) []byte {
	if r.empty.Count == 0 {
		return dst
	}
	r.empty.Removed = allOf(r.empty.Count)
	dst = AppendVersion(dst, r.version, &r.empty, nil)
	r.empty.Count = 0
	return dst
}
