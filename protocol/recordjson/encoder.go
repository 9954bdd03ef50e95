package recordjson

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Encoder writes the records of stored batches. It encodes the members that a batch's records share only once.
type Encoder struct {
	// Drain may write the output so far, and returns the buffer to continue in. If it is set, it is called between the
	// pieces of a long value, whose escapes could take six times its size.
	Drain func(dst []byte) []byte

	beforeOffset, afterOffset, afterFields []byte // the shared JSON, set by Begin
}

// Begin starts a batch.
func (e *Encoder) Begin(topic string, partition uint32, m *batch.Meta) {
	b := AppendString(append(e.beforeOffset[:0], `"topic":`...), topic)
	b = strconv.AppendUint(append(b, `,"partition":`...), uint64(partition), 10)
	e.beforeOffset = append(b, `,"offset":`...)

	b = append(e.afterOffset[:0], `,"time":"`...)
	b = m.Time().UTC().AppendFormat(b, timeLayout)
	e.afterOffset = append(b, '"')

	b = AppendString(append(e.afterFields[:0], `,"publisher":`...), m.Publisher)
	b = hex.AppendEncode(append(b, `,"publisher_spki":"`...), m.SPKI[:])
	b = strconv.AppendUint(append(b, `","policy_version":`...), m.PolicyVersion, 10)
	if m.Origin != nil {
		origin, _ := json.Marshal(originOf(m.Origin)) // strings and numbers cannot fail
		b = append(append(b, `,"origin":`...), origin...)
	}
	e.afterFields = b
}

// Append appends the members of a Record, without the braces around them.
func (e *Encoder) Append(dst []byte, offset int64, r *batch.Record) []byte {
	dst = append(dst, e.beforeOffset...)
	dst = strconv.AppendInt(dst, offset, 10)
	dst = append(dst, e.afterOffset...)
	if r.Key != nil {
		dst = e.appendBytes(append(dst, `,"key`...), r.Key)
	}

	dst = e.appendHeaders(dst, r.Headers)
	dst = e.appendBytes(append(dst, `,"body`...), r.Body)
	if r.TTL > 0 {
		dst = AppendString(append(dst, `,"ttl":`...), r.TTL.String())
	}
	if !r.EventTime.IsZero() {
		dst = fmt.Appendf(dst, `,"event_time":%#v`, FormatEventTime(r.EventTime))
	}
	return append(dst, e.afterFields...)
}

func (e *Encoder) appendHeaders(dst []byte, headers batch.Headers) []byte {
	if len(headers) == 0 {
		return dst
	}
	dst = append(dst, `,"headers":[`...)
	for _, h := range headers {
		dst = AppendString(append(dst, `{"name":`...), h.Name)
		dst = append(e.appendBytes(append(dst, `,"value`...), h.Value), "},"...)
	}
	return append(dst[:len(dst)-1], ']') // replaces the last comma
}

// pieceBytes is a multiple of 3, so that base64 pads only the last piece.
const pieceBytes = 12 << 10

// appendBytes completes a member. dst must end with the member's name without the closing quote, because the name gets
// the suffix _base64 if b is not valid UTF-8.
func (e *Encoder) appendBytes(dst, b []byte) []byte {
	if b == nil {
		return append(dst, `":null`...)
	}

	isText := utf8.Valid(b)
	encode := appendText
	if !isText {
		dst = append(dst, "_base64"...)
		encode = base64.StdEncoding.AppendEncode
	}

	dst = append(dst, `":"`...)
	for e.Drain != nil && len(b) > pieceBytes {
		n := pieceBytes
		for isText && !utf8.RuneStart(b[n]) { // do not split a character
			n--
		}
		dst = e.Drain(encode(dst, b[:n]))
		b = b[n:]
	}

	return append(encode(dst, b), '"')
}

// AppendString appends s as a JSON string.
func AppendString(dst []byte, s string) []byte {
	return append(appendText(append(dst, '"'), []byte(s)), '"')
}

// The characters that have a short escape, and at the same index the letter of that escape.
const (
	escaped       = "\"\\\b\f\n\r\t/"
	escapeLetters = `"\bfnrt/`
)

// appendText appends text with the escapes of a JSON string, but without the quotes around it.
func appendText(dst, text []byte) []byte {
	for {
		n := plainPrefix(text)
		dst = append(dst, text[:n]...)
		text = text[n:]
		if len(text) == 0 {
			return dst
		}

		if text[0] == '"' {
			dst, n = appendQuoted(dst, text[:min(len(text), 512)])
		} else {
			r, size := utf8.DecodeRune(text)
			dst, n = appendRune(dst, r), size
		}
		text = text[n:]
	}
}

// widths says how many bytes a printable ASCII character takes in a JSON string. It is 0 for all other bytes.
var widths = func() (w [256]uint8) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		w[c] = 1
	}
	w['"'], w['\\'] = 2, 2
	return w
}()

// appendQuoted appends the leading printable ASCII of text, and returns its length. It does not branch on quotes,
// because most bodies are JSON and full of them.
func appendQuoted(dst, text []byte) ([]byte, int) {
	end := len(dst)
	dst = slices.Grow(dst, 2*len(text))[:end+2*len(text)]
	for i, c := range text {
		width := int(widths[c])
		if width == 0 {
			return dst[:end], i
		}

		// Always write a backslash. A character of width 1 overwrites it.
		dst[end] = '\\'
		end += width
		dst[end-1] = c
	}

	return dst[:end], len(text)
}

// appendRune appends a character that plainPrefix stops at.
func appendRune(dst []byte, r rune) []byte {
	if r >= utf8.RuneSelf && r != '\u2028' && r != '\u2029' { // some programs end a line at these two
		return utf8.AppendRune(dst, r)
	}
	if i := strings.IndexRune(escaped, r); i >= 0 {
		return append(dst, '\\', escapeLetters[i])
	}
	return hex.AppendEncode(append(dst, `\u`...), []byte{byte(r >> 8), byte(r)})
}

// plainPrefix counts the leading bytes that are ASCII and need no escape. It tests eight bytes at a time: a subtraction
// sets the high bit of the first byte that is too small.
func plainPrefix(b []byte) int {
	const ones = 0x0101010101010101
	rest := b
	for ; len(rest) >= 8; rest = rest[8:] {
		w := binary.LittleEndian.Uint64(rest)

		// The four terms find a byte that is not ASCII, a control character, a quote and a backslash.
		if found := (w | (w - ones*' ') | (w ^ ones*'"' - ones) | (w ^ ones*'\\' - ones)) & (ones * 0x80); found != 0 {
			return len(b) - len(rest) + bits.TrailingZeros64(found)/8
		}
	}

	for len(rest) > 0 && widths[rest[0]] == 1 {
		rest = rest[1:]
	}
	return len(b) - len(rest)
}
