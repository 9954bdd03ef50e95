package archive

import (
	"bytes"
	"io"

	"filippo.io/age"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Seal makes an object of any name.
func (w Writer) Seal(name string, content io.Reader) (*Envelope, error) {
	return w.newEnvelope(name, nil, content)
}

// DecryptAt returns the content of an object for reading by range. It reads only the head and the last block.
func (r Reader) DecryptAt(name string, in io.ReaderAt, size int64) (io.ReaderAt, int64, error) {
	o, err := openNamed(name, io.NewSectionReader(in, 0, 4<<10), &r.Trust)
	if err != nil {
		return nil, 0, err
	}
	payload := int64(prefixBytes + len(codec.AppendStruct(nil, o.head.fields)) + 2 + o.trailerBytes - trailerSpare)
	j := joined{o.head.age, io.NewSectionReader(in, payload, size-payload-int64(o.trailerBytes))}
	return age.DecryptReaderAt(j, int64(len(j.head))+j.rest.Size(), r.Keys...)
}

// joined is age's header from the head of an object, and then its payload.
type joined struct {
	head []byte
	rest *io.SectionReader
}

func (j joined) ReadAt(p []byte, at int64) (int, error) {
	n, _ := bytes.NewReader(j.head).ReadAt(p, at)
	m, err := j.rest.ReadAt(p[n:], max(at-int64(len(j.head)), 0))
	return n + m, err
}
