package groupstate

import (
	"cmp"
	"iter"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// sparse is a copy-on-write map from offsets to values. It keeps them in sorted chunks, so that a record costs little
// more than its value. A nil map is empty. Only a caller with the map's edit token changes it in place; any other
// caller gets a copy.
//
// Its larger operations are functions, because methods would slow the build. Package btree explains why.
type sparse[T sized] struct {
	chunks [][]item[T] // No chunk is empty. Copies of the map share chunks, so a chunk never changes.
	count  int
	bytes  int
	edit   *edit
}

type item[T any] struct {
	at topic.Offset
	v  T
}

// sized is a value that knows its approximate size in bytes, including its offset.
type sized interface{ size() int }

// edit is a token that identifies one copy of a cursor. A sparse map with this token belongs to that copy alone. The
// byte is needed because pointers to empty structs may compare equal.
type edit struct{ _ byte }

// chunkItems is the most records of a chunk.
const chunkItems = 64

func (s *sparse[T]) len() int {
	if s == nil {
		return 0
	}
	return s.count
}

func (s *sparse[T]) size() int {
	if s == nil {
		return 0
	}
	return s.bytes
}

// sparseChunk returns the index of the first chunk whose last offset is at or after at, or the number of chunks.
func sparseChunk[T sized](s *sparse[T], at topic.Offset) int {
	return sort.Search(len(s.chunks), func(i int) bool { c := s.chunks[i]; return c[len(c)-1].at >= at })
}

// searchChunk finds where an offset is in a chunk, or would be.
func searchChunk[T any](chunk []item[T], at topic.Offset) (int, bool) {
	return slices.BinarySearchFunc(chunk, at, func(i item[T], at topic.Offset) int { return cmp.Compare(i.at, at) })
}

func sparseGet[T sized](s *sparse[T], at topic.Offset) (v T, ok bool) {
	if s == nil {
		return v, false
	}

	i := sparseChunk(s, at)
	if i == len(s.chunks) {
		return v, false
	}

	j, ok := searchChunk(s.chunks[i], at)
	if ok {
		v = s.chunks[i][j].v
	}
	return v, ok
}

// first and last are the lowest and highest offset of s, which must not be empty.
func (s *sparse[T]) first() topic.Offset { return s.chunks[0][0].at }

func (s *sparse[T]) last() topic.Offset {
	c := s.chunks[len(s.chunks)-1]
	return c[len(c)-1].at
}

// sparseFrom yields the values from an offset on, in order.
func sparseFrom[T sized](s *sparse[T], at topic.Offset) iter.Seq2[topic.Offset, T] {
	return func(yield func(topic.Offset, T) bool) {
		if s == nil {
			return
		}
		for _, c := range s.chunks[sparseChunk(s, at):] {
			for _, i := range c {
				if i.at >= at && !yield(i.at, i.v) {
					return
				}
			}
		}
	}
}

// sparseEditable returns s, or a copy that e may change.
func sparseEditable[T sized](s *sparse[T], e *edit) *sparse[T] {
	switch {
	case s == nil:
		return &sparse[T]{edit: e}
	case s.edit == e:
		return s
	}
	return &sparse[T]{chunks: slices.Clone(s.chunks), count: s.count, bytes: s.bytes, edit: e}
}

// sparseWith sets the value of a record, and returns the changed map. It replaces the affected chunk instead of
// changing it, because older views may share the chunk.
func sparseWith[T sized](s *sparse[T], e *edit, at topic.Offset, v T) *sparse[T] {
	s = sparseEditable(s, e)
	s.bytes += v.size()

	// An offset after all others goes into the last chunk. If that is full, a new chunk begins instead of a split, so
	// rising offsets leave full chunks behind.
	i := sparseChunk(s, at)
	if i == len(s.chunks) {
		i--
		if i < 0 || len(s.chunks[i]) == chunkItems {
			s.chunks = append(s.chunks, []item[T]{{at, v}})
			s.count++
			return s
		}
	}

	chunk := s.chunks[i]
	j, ok := searchChunk(chunk, at)
	if ok {
		s.bytes -= chunk[j].v.size()
		chunk = slices.Clone(chunk)
		chunk[j].v = v
		s.chunks[i] = chunk
		return s
	}

	s.count++
	chunk = slices.Concat(chunk[:j], []item[T]{{at, v}}, chunk[j:])
	if len(chunk) <= chunkItems {
		s.chunks[i] = chunk
		return s
	}

	half := len(chunk) / 2
	s.chunks = slices.Replace(s.chunks, i, i+1, slices.Clone(chunk[:half]), slices.Clone(chunk[half:]))
	return s
}

// sparseWithout removes the records [from, end), and returns the changed map, or nil if it is empty. It copies the map
// only if there is something to remove.
func sparseWithout[T sized](s *sparse[T], e *edit, from, end topic.Offset) *sparse[T] {
	if s == nil {
		return nil
	}

	// The chunks from first to next-1 overlap the range. kept collects what remains of them.
	first := sparseChunk(s, from)
	next := first
	var kept [][]item[T]
	for ; next < len(s.chunks) && s.chunks[next][0].at < end; next++ {
		chunk := s.chunks[next]
		lo, _ := searchChunk(chunk, from)
		hi, _ := searchChunk(chunk, end)
		if lo == hi {
			kept = append(kept, chunk)
			continue
		}

		s = sparseEditable(s, e)
		for _, gone := range chunk[lo:hi] {
			s.bytes -= gone.v.size()
		}

		s.count -= hi - lo
		if left := slices.Concat(chunk[:lo], chunk[hi:]); len(left) > 0 {
			kept = append(kept, left)
		}
	}

	switch {
	case s.count == 0:
		return nil
	case s.edit == e: // Otherwise nothing was removed, and s is still shared.
		s.chunks = slices.Replace(s.chunks, first, next, kept...)
	}
	return s
}
