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

// AppendVoid appends a stored batch with the flag Void that has the offsets and the time of b, but no records.
func (b *Batch) AppendVoid(dst []byte) []byte {
	void := VoidMeta(b.Count)
	void.Partition = b.Partition
	void.BaseOffset = b.BaseOffset
	void.TimeMs = b.TimeMs
	return AppendVersion(dst, b.Version(), &void, nil)
}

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

// withoutRemoved takes the removed records out of a blob that has just been unpacked. Such a blob has a record for
// every offset, unlike one that is stored plain. It works in place.
func (m *Meta) withoutRemoved(blob []byte) ([]byte, error) {
	if m.Removed == "" {
		return blob, nil
	}

	all := Meta{Count: m.Count} // without Removed, so that eachOf visits every record
	removed := m.Removed.From(0)
	kept := blob[:0]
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

// Remover rewrites consecutive batches of a partition without some of their records. No byte of a removed record stays,
// and the other records keep their offsets. Adjacent batches that have no record left are merged into one.
//
// The Canonical form of its output is part of the segment format, because replicas compare it.
type Remover struct {
	// NextRemoved returns the lowest offset to remove that is not below at. It is called with ascending offsets.
	NextRemoved func(at topic.Offset) topic.Offset

	From       topic.Offset // the output begins at this offset, even in the middle of a batch
	ExpiredMs  int64        // unless 0, records that have expired at this time are removed, too
	Compressor *Compressor  // if nil, the Remover makes one when it needs it

	empty   Meta  // the merged empty batch that is not written yet; its Count is 0 if there is none
	version uint8 // the format version of the last batch that was merged into empty
}

// Append appends the rewritten form of stored batches. Call Flush after the last ones.
func (r *Remover) Append(dst, batches []byte) (_ []byte, err error) {
	var b Batch
	for len(batches) > 0 {
		batches, err = Parse(batches, &b)
		if err != nil {
			return nil, err
		}
		if b.End() <= r.From {
			continue
		}

		// Decode the records only if some of them may have to go.
		before := b.Meta
		expiresMs := b.expiresMs()
		hasExpired := expiresMs > 0 && expiresMs <= r.ExpiredMs
		if b.BaseOffset < r.From || r.NextRemoved(b.BaseOffset) < b.End() || hasExpired {
			if err := r.remove(&b); err != nil {
				return nil, err
			}
		}

		// An empty batch is held back, so that following ones can be merged into it. Flush writes it before the next batch
		// with records, which keeps the offsets in order.
		switch {
		case b.Len() == 0:
			dst = r.addEmpty(dst, &b.Meta)
			r.version = b.Version()
		case b.Meta == before: // nothing was removed, so the stored bytes are still right
			dst = append(r.Flush(dst), b.Raw...)
		default:
			dst = AppendVersion(r.Flush(dst), b.Version(), &b.Meta, b.Records)
		}
	}

	return dst, nil
}

// remove takes out of b the records that are below From, that NextRemoved names, or that have expired. It updates
// b.Meta and b.Records, but not b.Raw.
func (r *Remover) remove(b *Batch) error {
	// kept collects the remaining records, as a plain blob has them. A compressed blob must have a record for every
	// offset, so padded also has an empty record in the place of each removed one.
	var kept, padded []byte
	base := max(b.BaseOffset, r.From)
	minTTLMs := uint64(0)
	unpacked := *b // a copy, so that b still shows whether it was compressed
	removed := RunBuilder{Base: base}
	next := base // the first offset that is neither kept nor marked as removed yet

	// skipTo marks the offsets from next up to at as removed. That includes those of earlier compactions, which Each does
	// not visit.
	skipTo := func(at topic.Offset) {
		removed.Add(next, at)
		for ; next < at && IsCompressed(b.Records); next++ {
			padded = AppendRecord(padded, &Record{})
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
			padded = append(padded, raw...)
		}

		// Find the shortest time to live among the remaining records. A header without one stays so: dead letters keep their
		// values, but must not expire.
		if ttl := ttlMs(record.TTL); b.MinTTLMs > 0 && ttl > 0 && (minTTLMs == 0 || ttl < minTTLMs) {
			minTTLMs = ttl
		}
		return true
	})
	skipTo(b.End())

	// A compressed batch is compressed again, but only if that is smaller than the remaining plain records.
	if IsCompressed(b.Records) && len(kept) > 0 {
		if r.Compressor == nil {
			r.Compressor = new(Compressor)
		}
		if packed, ok := r.Compressor.Append(nil, padded); ok && len(packed)+len(repackedSuffix) < len(kept) {
			kept = append(packed, repackedSuffix...)
		}
	}

	// Offsets below From leave the batch altogether. The sequence moves with the base, so each record keeps its own.
	trimmed := uint32(base - b.BaseOffset)
	b.BaseOffset = base
	b.Count -= trimmed
	b.BaseSequence += uint64(trimmed)
	b.Removed = removed.Runs()
	b.Records = kept
	b.MinTTLMs = minTTLMs
	return err
}

// repackedSuffix ends a blob that a Remover has compressed. It is an empty skippable frame, so decoders ignore it.
const repackedSuffix = "\x51\x2a\x4d\x18\x00\x00\x00\x00"

// Canonical returns the form of a stored batch that is the same on all replicas. That is the batch itself, unless a
// Remover has compressed it: then it is unpacked, because versions of zstd differ (docs/internals/formats.md).
func Canonical(stored []byte) []byte {
	if !bytes.HasSuffix(stored, []byte(repackedSuffix)) {
		return stored
	}
	var b Batch
	if _, err := Parse(stored, &b); err != nil || b.Unpack() != nil {
		return stored // it is damaged, which its reader reports
	}
	return AppendVersion(nil, b.Version(), &b.Meta, b.Records)
}

// addEmpty merges a batch without records into r.empty. The result gets the latest time, so times still never decrease.
func (r *Remover) addEmpty(dst []byte, m *Meta) []byte {
	if m.BaseOffset != r.empty.End() || uint64(r.empty.Count)+uint64(m.Count) > emptyCountMax {
		dst = r.Flush(dst)
	}
	if r.empty.Count == 0 {
		r.empty = Meta{Flags: Void, Partition: m.Partition, BaseOffset: m.BaseOffset}
	}
	r.empty.Count += m.Count
	r.empty.TimeMs = m.TimeMs
	r.empty.Flags = r.empty.Flags & m.Flags // it stays Void only if all merged batches are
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
