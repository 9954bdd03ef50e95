package kafka

import (
	"encoding/binary"
	"math"
)

// scanner walks over a request and counts its entries, without allocating. kmsg cannot limit what it allocates, and one
// byte of a request can cost it a hundred bytes of memory.
type scanner struct {
	rest       []byte
	version    int16
	flexible   bool  // lengths are varints, and each struct ends with tagged fields
	entries    int64 // elements of arrays, and tagged fields
	entriesMax int64 // the most entries that the request may have
	failed     bool
}

func (s *scanner) take(n int64) (b []byte) {
	s.failed = s.failed || n > int64(len(s.rest))
	if !s.failed {
		b, s.rest = s.rest[:n], s.rest[n:]
	}
	return b
}

func (s *scanner) varint() int64 {
	v, n := binary.Uvarint(s.rest)
	s.failed = s.failed || n <= 0 || n > binary.MaxVarintLen32 || v > math.MaxInt32
	if s.failed {
		return 0
	}
	s.rest = s.rest[n:]
	return int64(v)
}

// length reads a length: a varint in flexible versions, and otherwise an integer of 2 or 4 bytes. It returns 0 for
// null.
func (s *scanner) length(bytes int64) int64 {
	if s.flexible {
		return max(s.varint()-1, 0)
	}
	switch b := s.take(bytes); len(b) {
	case 2:
		return max(int64(int16(binary.BigEndian.Uint16(b))), 0)
	case 4:
		return max(int64(int32(binary.BigEndian.Uint32(b))), 0)
	}
	return 0
}

func (s *scanner) count(entries int64) {
	s.entries += entries
	s.failed = s.failed || s.entries > s.entriesMax
}

// header reads the variable part of the request's header, and returns the client id.
func (s *scanner) header(flexible bool) string {
	id := s.take(s.length(2))
	s.flexible = flexible
	s.tags()
	return string(id)
}

// fields reads a struct.
func (s *scanner) fields(list []field) {
	for _, f := range list {
		f(s)
	}
	s.tags()
}

// tags reads tagged fields. Each counts as two entries, because kmsg makes a map for them, plus one for each byte,
// because a tagged field may contain further entries.
func (s *scanner) tags() {
	if !s.flexible {
		return
	}
	for n := s.varint(); n > 0 && !s.failed; n-- {
		s.varint() // the tag
		value := s.take(s.varint())
		s.count(2 + int64(len(value)))
	}
}

// field reads one field.
type field func(*scanner)

func text(s *scanner) { s.take(s.length(2)) }
func blob(s *scanner) { s.take(s.length(4)) }

// fixed stands for one or more fields of fixed size, with this many bytes in total.
func fixed(bytes int64) field { return func(s *scanner) { s.take(bytes) } }

func array(element field) field {
	return func(s *scanner) {
		n := s.length(4)
		s.count(n)
		for ; n > 0 && !s.failed; n-- {
			element(s)
		}
	}
}

func structs(list ...field) field { return array(func(s *scanner) { s.fields(list) }) }

func since(first int16, f field) field { return between(first, math.MaxInt16, f) }

// between is a field that only some versions have.
func between(first, last int16, f field) field {
	return func(s *scanner) {
		if first <= s.version && s.version <= last {
			f(s)
		}
	}
}
