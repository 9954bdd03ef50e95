package recordjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// scanner reads JSON values from one line. After the first error it reads nothing more. Package json is too slow for
// streams of records, and allocates many times the size of a hostile line.
type scanner struct {
	size int    // the length of the line
	rest []byte // not read yet
	buf  []byte // holds the decoded strings that cannot be slices of the line
	err  error
}

func (s *scanner) begin(line []byte) { *s = scanner{size: len(line), rest: line, buf: s.buf[:0]} }

// end checks that only white space is left, and returns the first error of the line.
func (s *scanner) end() error {
	s.peek()
	if len(s.rest) > 0 {
		s.fail(errors.New("something follows the object; write one object per line"))
	}
	return s.err
}

// fail keeps the first error. err may be nil.
func (s *scanner) fail(err error) {
	if s.err == nil && err != nil {
		s.err, s.rest = err, nil
	}
}

func (s *scanner) expected(what string) {
	if IsBlank(s.rest) {
		s.fail(errUnfinished)
	}
	if s.err == nil {
		s.fail(fmt.Errorf("expected %s at byte %d", what, s.size-len(s.rest)+1))
	}
}

// peek skips white space and returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	for ; len(s.rest) > 0; s.rest = s.rest[1:] {
		if c := s.rest[0]; c != ' ' && c != '\t' && c != '\r' && c != '\n' {
			return c
		}
	}
	return 0
}

// take reads c if it comes next.
func (s *scanner) take(c byte) bool {
	found := s.peek() == c
	if found {
		s.rest = s.rest[1:]
	}
	return found
}

func (s *scanner) need(c byte) {
	if !s.take(c) {
		s.expected("'" + string(rune(c)) + "'")
	}
}

// null reads null if it comes next.
func (s *scanner) null() (found bool) {
	if s.peek() == 'n' {
		s.rest, found = bytes.CutPrefix(s.rest, []byte("null"))
	}
	return found
}

// skipBool reads true, false or null.
func (s *scanner) skipBool() {
	s.peek()
	for _, word := range []string{"true", "false", "null"} {
		if rest, found := bytes.CutPrefix(s.rest, []byte(word)); found {
			s.rest = rest
			return
		}
	}
	s.expected("true or false")
}

// list calls element for each element between two brackets.
func (s *scanner) list(first, last byte, element func()) {
	s.need(first)
	if s.take(last) {
		return
	}
	for more := s.err == nil; more; more = s.take(',') {
		element()
	}
	s.need(last)
}

// object calls member for each member, which must read the value.
func (s *scanner) object(member func(name []byte)) {
	s.list('{', '}', func() {
		if s.peek() != '"' {
			s.expected("a field name in double quotes, and no comma after the last field,")
		}
		name := s.text()
		s.need(':')
		if s.err == nil {
			member(name)
		}
	})
}

// natural reads an integer from 0 to most. For null it returns -1.
func (s *scanner) natural(most int64) int64 {
	if s.null() {
		return -1
	}
	n, err := strconv.ParseInt(string(s.number()), 10, 64)
	if err != nil || n < 0 || n > most {
		s.expected(fmt.Sprintf("a number from 0 to %d", most))
	}
	return n
}

func (s *scanner) number() []byte {
	s.peek()
	rest := bytes.TrimLeft(s.rest, "+-.0123456789eE")
	number := s.rest[:len(s.rest)-len(rest)]
	s.rest = rest
	if !json.Valid(number) {
		s.expected("a number")
	}
	return number
}

// scalar reads a string or a number. For null it returns nil.
func (s *scanner) scalar() []byte {
	if c := s.peek(); c == '"' || c == 'n' {
		return s.textOrNull()
	}
	return s.number()
}

func (s *scanner) textOrNull() []byte {
	if s.null() {
		return nil
	}
	if s.peek() != '"' {
		s.refuseNonString()
	}
	return s.text()
}

// text reads a string. The result is a slice of the line or of buf.
func (s *scanner) text() []byte {
	if !s.take('"') {
		s.expected("a string")
	}

	// Each round reads a run of plain ASCII, and then one other character. A string that is a single run needs no copy.
	// Any other is put together in buf.
	for start := len(s.buf); s.err == nil; s.character() {
		n := plainPrefix(s.rest)
		text := s.rest[:n:n]
		closed := n < len(s.rest) && s.rest[n] == '"'
		s.rest = s.rest[n:]
		if !closed || len(s.buf) > start {
			s.buf = append(s.buf, text...)
			text = s.buf[start:]
		}
		if closed {
			s.rest = s.rest[1:]
			return text
		}
	}

	return nil
}

// character decodes one character that plainPrefix stops at, and appends it to buf.
func (s *scanner) character() {
	switch r, size := utf8.DecodeRune(s.rest); {
	case size > 1:
		s.buf = append(s.buf, s.rest[:size]...)
		s.rest = s.rest[size:]
	case r == utf8.RuneError && size == 1:
		s.fail(errNotUTF8)
	case r != '\\' || len(s.rest) < 2:
		s.expected("the end of the string")
	case s.rest[1] == '"':
		s.buf = append(s.buf, '"')
		s.rest = s.rest[2:]
	default:
		s.escape()
	}
}

var errNotUTF8 = errors.New("it is not valid UTF-8; give binary data as base64")

func (s *scanner) escape() {
	if i := strings.IndexByte(escapeLetters, s.rest[1]); i >= 0 {
		s.buf = append(s.buf, escaped[i])
		s.rest = s.rest[2:]
		return
	}

	r := s.codeUnit()
	if utf16.IsSurrogate(r) {
		if r = utf16.DecodeRune(r, s.codeUnit()); r == utf8.RuneError {
			s.fail(errNotUTF8)
		}
	}
	s.buf = utf8.AppendRune(s.buf, r)
}

// codeUnit reads an escape with four hexadecimal digits.
func (s *scanner) codeUnit() rune {
	if len(s.rest) >= 6 && string(s.rest[:2]) == `\u` {
		if n, err := strconv.ParseUint(string(s.rest[2:6]), 16, 16); err == nil {
			s.rest = s.rest[6:]
			return rune(n)
		}
	}
	s.expected(`an escape such as \n or \u00e4`)
	return 0
}
