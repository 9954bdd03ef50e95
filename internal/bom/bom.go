// Package bom converts text that begins with a byte order mark, in UTF-8 or UTF-16, to UTF-8 without a mark. Input
// without a mark passes unchanged, whatever its bytes. Input with a UTF-32 mark is refused.
package bom

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrUTF32 is the error for input that begins with a UTF-32 byte order mark.
var ErrUTF32 = errors.New("the text is encoded in UTF-32; convert it to UTF-8 with: iconv -f UTF-32 -t UTF-8")

// NewReader converts a stream. Each line can be read as soon as it has arrived.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, newDecoder())
}

// Decode converts a whole text. The result is a copy.
func Decode(text []byte) ([]byte, error) {
	decoded, _, err := transform.Bytes(newDecoder(), text)
	return decoded, err
}

// markBytesMax is the length of the longest mark that BOMOverride knows.
const markBytesMax = 3

var utf32Marks = [][]byte{{0xff, 0xfe, 0, 0}, {0, 0, 0xfe, 0xff}}

// decoder keeps BOMOverride from taking UTF-32 for UTF-16, and from holding back a short first line while it waits for
// markBytesMax bytes.
type decoder struct {
	transform.Transformer
	begun bool
}

func newDecoder() *decoder { return &decoder{Transformer: unicode.BOMOverride(transform.Nop)} }

func (d *decoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for _, mark := range utf32Marks {
		switch {
		case d.begun:
		case bytes.HasPrefix(src, mark):
			return 0, 0, ErrUTF32
		case bytes.HasPrefix(mark, src) && !atEOF:
			return 0, 0, transform.ErrShortSrc
		}
	}

	shortFirstLine := !d.begun && len(src) < markBytesMax && bytes.Contains(src, []byte("\n"))
	written, read, err = d.Transformer.Transform(dst, src, atEOF || shortFirstLine)
	d.begun = d.begun || read > 0
	return written, read, err
}
