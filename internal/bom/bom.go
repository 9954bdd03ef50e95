// Package bom converts text that begins with a byte order mark, in UTF-8 or UTF-16, to UTF-8 without a mark. Input
// without a mark passes unchanged, whatever its bytes.
package bom

import (
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader converts a stream. Each line can be read as soon as it has arrived.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, &prompt{Transformer: unicode.BOMOverride(transform.Nop)})
}

// Decode converts a whole text. The result is a copy.
func Decode(text []byte) ([]byte, error) {
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	return decoded, err
}

// markBytesMax is the length of the longest mark.
const markBytesMax = 3

// prompt keeps BOMOverride from holding back a short first line while it waits for markBytesMax bytes.
type prompt struct {
	transform.Transformer
	begun bool
}

func (p *prompt) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	shortFirstLine := !p.begun && len(src) < markBytesMax && bytes.Contains(src, []byte("\n"))
	written, read, err = p.Transformer.Transform(dst, src, atEOF || shortFirstLine)
	p.begun = p.begun || read > 0
	return written, read, err
}
