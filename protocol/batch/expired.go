package batch

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Expired reports whether the time to live of a record of this batch has ended at nowMs (unix ms). It starts at the
// append time. The header of the batch decides whether records can expire at all: dead letters are copied unchanged,
// but the publisher's time to live does not apply to them.
func (m *Meta) Expired(r *Record, nowMs int64) bool {
	return m.MinTTLMs > 0 && r.TTL > 0 && nowMs-m.TimeMs >= r.TTL.Milliseconds()
}

// expiresMs returns when the first record of the batch expires, or 0 if none does.
func (m *Meta) expiresMs() int64 {
	if m.MinTTLMs == 0 {
		return 0
	}
	return m.TimeMs + int64(min(m.MinTTLMs, math.MaxInt64/2)) // the cap prevents an overflow
}

// ExpiresMs returns when the first record of a valid stored batch expires, in Unix ms, or 0 if none does.
func ExpiresMs(stored []byte) int64 {
	var m Meta
	c := codec.NewCursor(stored[min(headerAt, len(stored)):])
	parseHeaderStart(&c, &m)
	return m.expiresMs()
}

// RemoveExpired removes from b the batches in which every record has expired at nowMs. A batch with one live record
// stays complete.
//
// b must hold complete batches, and is changed in place. RemoveExpired returns the remaining batches and the number of
// their records. Damaged bytes are an error.
func RemoveExpired(b []byte, nowMs int64) (left []byte, records uint32, err error) {
	rest, kept := b, 0
	for len(rest) > 0 {
		size, count, drop, err := droppable(rest, nowMs)
		if err != nil {
			return nil, 0, err
		}

		if !drop {
			if at := len(b) - len(rest); at > kept {
				copy(b[kept:], rest[:size])
			}
			kept += size
			records += count
		}
		rest = rest[size:]
	}

	return b[:kept], records, nil
}

// droppable returns the size and the number of records of the first batch of b, and whether to remove it. For most
// batches the header is enough to decide, which saves computing the CRC and decoding the records.
func droppable(b []byte, nowMs int64) (size int, count uint32, drop bool, err error) {
	if size, err = sizeOf(b); err != nil {
		return 0, 0, false, err
	}

	parsed := Batch{}
	c := codec.NewCursor(b[headerAt:size])
	compacted := parseHeaderStart(&c, &parsed.Meta)
	if err := c.Err(); err != nil {
		return 0, 0, false, fmt.Errorf("%w: header: %w", ErrCorrupt, err)
	}

	mayExpire := parsed.MinTTLMs > 0 && nowMs-parsed.TimeMs >= int64(parsed.MinTTLMs)
	if !mayExpire && !compacted {
		return size, parsed.Count, false, nil
	}
	if _, err := Parse(b, &parsed); err != nil {
		return 0, 0, false, err
	}

	// A compacted batch always stays: a client must see that records were removed, even if none is left.
	if !compacted {
		drop, err = parsed.allExpired(nowMs)
	}
	return size, parsed.Len(), drop, err
}

// allExpired reports whether every record has expired, after the minimum time to live has ended. A compressed batch
// is judged by its header alone; if it stays, the client skips its expired records.
func (b *Batch) allExpired(nowMs int64) (bool, error) {
	if IsCompressed(b.Records) {
		return b.Flags&SameTTL != 0, nil
	}
	var r Record
	c := Records(b.Records)
	for c.Next(&r) {
		if !b.Expired(&r, nowMs) {
			return false, nil
		}
	}
	return c.Err() == nil, c.Err()
}
