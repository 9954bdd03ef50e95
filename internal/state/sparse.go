package state

import (
	"cmp"
	"iter"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// sparse maps offsets to values, in sorted chunks, so that a record costs little more than its value. nil is empty. It
// is immutable, except for the holder of its edit.
type sparse[T sized] struct {
	chunks [][]item[T] // none is empty, and none changes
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

// edit identifies a copy of a cursor. Chunks with the same edit belong to that copy alone and may change in place.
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

// chunk finds the first chunk that reaches an offset.
func (s *sparse[T]) chunk(at topic.Offset) int {
	return sort.Search(len(s.chunks), func(i int) bool { c := s.chunks[i]; return c[len(c)-1].at >= at })
}

// place finds where an offset is in a chunk, or would be.
func place[T any](chunk []item[T], at topic.Offset) (int, bool) {
	return slices.BinarySearchFunc(chunk, at, func(i item[T], at topic.Offset) int { return cmp.Compare(i.at, at) })
}

func (s *sparse[T]) get(at topic.Offset) (v T, ok bool) {
	if s == nil {
		return v, false
	}

	i := s.chunk(at)
	if i == len(s.chunks) {
		return v, false
	}

	j, ok := place(s.chunks[i], at)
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

// from yields the values from an offset on, in order.
func (s *sparse[T]) from(at topic.Offset) iter.Seq2[topic.Offset, T] {
	return func(yield func(topic.Offset, T) bool) {
		if s == nil {
			return
		}
		for _, c := range s.chunks[s.chunk(at):] {
			for _, i := range c {
				if i.at >= at && !yield(i.at, i.v) {
					return
				}
			}
		}
	}
}

// editable returns s, or a copy that e may change.
func (s *sparse[T]) editable(e *edit) *sparse[T] {
	switch {
	case s == nil:
		return &sparse[T]{edit: e}
	case s.edit == e:
		return s
	}
	return &sparse[T]{chunks: slices.Clone(s.chunks), count: s.count, bytes: s.bytes, edit: e}
}

// with sets the value of a record.
func (s *sparse[T]) with(e *edit, at topic.Offset, v T) *sparse[T] {
	s = s.editable(e)
	s.bytes += v.size()
	i := s.chunk(at)
	if i == len(s.chunks) { // after all others
		i--
		if i < 0 || len(s.chunks[i]) == chunkItems {
			s.chunks = append(s.chunks, []item[T]{{at, v}})
			s.count++
			return s
		}
	}

	c := s.chunks[i]
	j, ok := place(c, at)
	if ok {
		s.bytes -= c[j].v.size()
		c = slices.Clone(c)
		c[j].v = v
		s.chunks[i] = c
		return s
	}

	s.count++
	c = slices.Concat(c[:j], []item[T]{{at, v}}, c[j:])
	if len(c) <= chunkItems {
		s.chunks[i] = c
		return s
	}

	half := len(c) / 2
	s.chunks = slices.Replace(s.chunks, i, i+1, slices.Clone(c[:half]), slices.Clone(c[half:]))
	return s
}

// without removes the records [from, end).
func (s *sparse[T]) without(e *edit, from, end topic.Offset) *sparse[T] {
	if s == nil {
		return nil
	}

	i := s.chunk(from)
	k, kept := i, [][]item[T](nil)
	for ; k < len(s.chunks) && s.chunks[k][0].at < end; k++ {
		c := s.chunks[k]
		a, _ := place(c, from)
		b, _ := place(c, end)
		if a == b {
			kept = append(kept, c)
			continue
		}

		s = s.editable(e)
		for _, gone := range c[a:b] {
			s.bytes -= gone.v.size()
		}

		s.count -= b - a
		if left := slices.Concat(c[:a], c[b:]); len(left) > 0 {
			kept = append(kept, left)
		}
	}

	switch {
	case s.count == 0:
		return nil
	case s.edit == e:
		s.chunks = slices.Replace(s.chunks, i, k, kept...)
	}
	return s
}
