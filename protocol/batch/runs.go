package batch

import (
	"encoding/binary"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Runs is a set of offsets, counted from a base offset that its owner knows. It is a list of unsigned varints in pairs:
// how many offsets are not in the set, then how many are. Only the very first number may be 0.
type Runs string

// next reads a pair. count is 0 at the end and for invalid bytes.
func (r Runs) next() (skip, count uint64, rest Runs) {
	var pair [2 * binary.MaxVarintLen64]byte
	b := pair[:copy(pair[:], r)]
	skip, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, 0, ""
	}
	count, m := binary.Uvarint(b[n:])
	if m <= 0 {
		return 0, 0, ""
	}
	return skip, count, r[n+m:]
}

// Within reports whether r is valid and lies within the first span offsets. The other methods require that.
func (r Runs) Within(span uint64) bool {
	for first := true; r != ""; first = false {
		skip, count, rest := r.next()
		malformed := count == 0 || skip == 0 && !first
		if malformed || skip > span || count > span-skip { // skip+count could overflow
			return false
		}
		span, r = span-skip-count, rest
	}
	return true
}

// Len returns the number of offsets in the set.
func (r Runs) Len() (n uint64) {
	for r != "" {
		_, count, rest := r.next()
		n, r = n+count, rest
	}
	return n
}

// From returns a cursor for the set with the given base offset.
func (r Runs) From(base topic.Offset) RunCursor { return RunCursor{rest: r, from: base, end: base} }

// RunCursor looks up offsets in ascending order. The zero value is the empty set.
type RunCursor struct {
	rest      Runs
	from, end topic.Offset // the current run
}

// NextIn returns the lowest offset in the set that is not below at, or math.MaxInt64 if there is none.
func (c *RunCursor) NextIn(at topic.Offset) topic.Offset {
	for c.end <= at || c.from == c.end {
		if c.rest == "" {
			return math.MaxInt64
		}
		skip, count, rest := c.rest.next()
		c.from = c.end + topic.Offset(skip)
		c.end += topic.Offset(skip + count)
		c.rest = rest
	}
	return max(at, c.from)
}

// NextOut returns the lowest offset outside the set that is not below at.
func (c *RunCursor) NextOut(at topic.Offset) topic.Offset {
	if c.Has(at) {
		return c.end
	}
	return at
}

// Has reports whether at is in the set.
func (c *RunCursor) Has(at topic.Offset) bool { return c.NextIn(at) == at }

// RunBuilder builds Runs from ascending offsets.
type RunBuilder struct {
	Base topic.Offset

	// The offsets are counted from Base.
	closed    []byte       // the encoded runs that cannot grow any more
	written   topic.Offset // the end of the last closed run
	from, end topic.Offset // the open run
}

// Add adds the offsets from..end-1.
func (b *RunBuilder) Add(from, end topic.Offset) {
	from, end = from-b.Base, end-b.Base
	if from == end {
		return
	}
	if from != b.end {
		b.closed = b.bytes()
		b.written = b.end
		b.from = from
	}
	b.end = end
}

// Size returns the approximate length of the encoded set.
func (b *RunBuilder) Size() int { return len(b.closed) }

// Runs returns the set.
func (b *RunBuilder) Runs() Runs { return Runs(b.bytes()) }

func (b *RunBuilder) bytes() []byte {
	if b.from == b.end {
		return b.closed
	}
	return binary.AppendUvarint(binary.AppendUvarint(b.closed, uint64(b.from-b.written)), uint64(b.end-b.from))
}
