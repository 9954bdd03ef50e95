package batch

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// In a segment and in a DELIVER frame, small batches share their publisher. A short batch has a number instead:
//
//	 0                2
//	+----------------+------------------------------------------------------------------------------+
//	| 0x8000 + n u16 | the stored batch without publisher, key hash, policy version and producer id |
//	+----------------+------------------------------------------------------------------------------+
//
// These four header fields are entry n of a table (Publishers). Length and CRC stay those of the full batch: a reader
// puts the fields back, and the CRC then covers them. A full batch starts with its version, which is below 0x80.
const (
	shortFlag   = 0x8000
	numberBytes = 2

	fieldsBeforePublisher = 6
)

// Limits of short batches.
const (
	shortBytesMax      = 4 << 10  // a larger batch stays full, because it would gain 2 % at most
	publishersBytesMax = 64 << 10 // the size of a table; batches of further publishers stay full
)

// Publishers is the table of short batches. Each entry has the four header fields that they leave out, as msgpack.
type Publishers [][]byte

// Shortener shortens stored batches, and builds their table. The zero value is ready.
type Shortener struct {
	Publishers  Publishers // it only grows, and its entries never change
	numbers     map[string]uint16
	bytes       int
	latestBytes int // the length of the entry that was parsed last
}

// Append appends full stored batches to dst, as short ones where it can. dst may be batches[:0]. It does not check the
// batches: damaged ones stay damaged.
func (s *Shortener) Append(dst, batches []byte) []byte {
	for len(batches) > 0 {
		size, err := sizeOf(batches)
		if err != nil {
			return append(dst, batches...)
		}
		dst = s.appendOne(dst, batches[:size])
		batches = batches[size:]
	}
	return dst
}

// appendOne appends one batch. It stays full if it is large or damaged, or if the table has no room for its publisher.
func (s *Shortener) appendOne(dst, raw []byte) []byte {
	if len(raw) > shortBytesMax {
		return append(dst, raw...)
	}

	c := codec.NewCursor(raw[headerAt:])
	skipToPublisher(&c)
	from := headerAt + c.Off()
	n, ok := s.find(&c)
	if !ok {
		return append(dst, raw...)
	}

	// dst and raw may overlap. So move the start of the batch first, and only then write the number in front of it.
	at := len(dst)
	to := from + len(s.Publishers[n])
	dst = append(slices.Grow(dst, numberBytes)[:at+numberBytes], raw[:from]...)
	binary.BigEndian.PutUint16(dst[at:], shortFlag+n)
	return append(dst, raw[to:]...)
}

// find returns the number of the table entry for the four publisher fields at c, and adds the entry if it is new.
func (s *Shortener) find(c *codec.Cursor) (n uint16, ok bool) {
	// First guess that the fields are as long as the last ones, which saves parsing them. A match cannot be wrong, because
	// no entry is a prefix of another.
	rest := c.Rest()
	if n, ok = s.numbers[string(rest[:min(s.latestBytes, len(rest))])]; ok && c.Err() == nil {
		return n, true
	}

	c.Str(publisherBytesMax)  // publisher
	c.Fixed(new([32]byte)[:]) // key hash
	c.Uint()                  // policy version
	c.Fixed(new([16]byte)[:]) // producer ID
	if c.Err() != nil {
		return 0, false
	}

	s.latestBytes = len(rest) - len(c.Rest())
	return s.number(rest[:s.latestBytes])
}

// number finds an entry of the table, or adds it if there is room.
func (s *Shortener) number(fields []byte) (n uint16, ok bool) {
	if n, ok = s.numbers[string(fields)]; ok || s.bytes+len(fields) > publishersBytesMax {
		return n, ok
	}
	if s.numbers == nil {
		s.numbers = map[string]uint16{}
	}

	n = uint16(len(s.Publishers))
	s.numbers[string(fields)] = n
	s.bytes += len(fields)
	s.Publishers = append(s.Publishers, slices.Clone(fields))
	return n, true
}

// skipToPublisher reads a header up to the publisher fields or, in a short batch, to the place where they belong.
func skipToPublisher(c *codec.Cursor) {
	c.Array(headerFieldsMax)
	c.SkipInts(fieldsBeforePublisher)
}

// Parse is the function Parse for a batch that may be short. The slices in out are valid until out is used again. After
// an error, rest has the bytes after the damaged batch, or is empty if its length is unusable.
func (p Publishers) Parse(b []byte, out *Batch) (rest []byte, err error) {
	if isShort(b) {
		out.restored, rest, err = p.restoreOne(out.restored[:0], b)
		if err == nil {
			_, err = Parse(out.restored, out)
		}
		return rest, err
	}

	if rest, err = Parse(b, out); err != nil {
		if size, _ := sizeOf(b); size > 0 {
			rest = b[size:]
		}
	}
	return rest, err
}

// Skip returns b without its first n batches, which may be short. It reads only their lengths. The result is empty if
// no batch follows them, or a length is unusable.
func (p Publishers) Skip(b []byte, n int) []byte {
	for ; n > 0 && len(b) > 0; n-- {
		size, err := p.storedSize(b)
		if err != nil {
			return nil
		}
		b = b[size:]
	}

	return b
}

// storedSize is sizeOf for a batch that may be short.
func (p Publishers) storedSize(b []byte) (int, error) {
	if !isShort(b) {
		return sizeOf(b)
	}

	_, short, err := p.cutShort(b)
	return numberBytes + len(short), err
}

// Restore appends batches that may be short to dst, in full. It does not check their CRC. If dst would exceed bytesMax,
// the error is a *LimitError; other errors are those of Parse.
func (p Publishers) Restore(dst, batches []byte, bytesMax int) (_ []byte, err error) {
	for len(batches) > 0 && err == nil {
		dst, batches, err = p.restoreOne(dst, batches)
		if len(dst) > bytesMax {
			err = &LimitError{"bytes of full batches", len(dst), bytesMax}
		}
	}
	return dst, err
}

func isShort(b []byte) bool { return len(b) > 0 && b[0] >= shortFlag>>8 }

// restoreOne appends the first batch of b to dst, in full.
func (p Publishers) restoreOne(dst, b []byte) (out, rest []byte, err error) {
	if !isShort(b) {
		size, err := sizeOf(b)
		return append(dst, b[:size]...), b[size:], err
	}

	fields, short, err := p.cutShort(b)
	if err != nil {
		return dst, nil, err
	}

	c := codec.NewCursor(short[headerAt:])
	skipToPublisher(&c)
	at := headerAt + c.Off()

	dst = append(dst, short[:at]...)
	dst = append(dst, fields...)
	dst = append(dst, short[at:]...)
	return dst, b[numberBytes+len(short):], headerError(&c)
}

// cutShort returns the entry that the first batch of b refers to, and the batch without its number.
func (p Publishers) cutShort(b []byte) (fields, short []byte, err error) {
	if len(b) < numberBytes+headerAt {
		return nil, nil, fmt.Errorf("%w: %d bytes", ErrShort, len(b))
	}

	n := int(binary.BigEndian.Uint16(b) - shortFlag)
	short = b[numberBytes:]
	if n >= len(p) {
		return nil, nil, fmt.Errorf("%w: it names publisher %d of %d", ErrCorrupt, n, len(p))
	}

	// The stored length is that of the full batch, including the fields that are left out.
	full := binary.BigEndian.Uint32(short[lenAt:])
	switch size := int(full) - len(p[n]); {
	case full > shortBytesMax || size <= headerAt:
		return nil, nil, fmt.Errorf("%w: length %d of a short batch", ErrCorrupt, full)
	case size > len(short):
		return nil, nil, fmt.Errorf("%w: %d bytes of %d", ErrShort, len(short), size)
	default:
		return p[n], short[:size], nil
	}
}
