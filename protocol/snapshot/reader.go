package snapshot

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"io"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Chunk is one chunk. Its bytes are valid until the next one is read.
type Chunk struct {
	Kind    Kind
	Payload []byte
}

// Value splits a chunk of KindValue.
func (c *Chunk) Value() (id topic.PartitionID, base topic.Offset, value []byte, err error) {
	if len(c.Payload) <= valueHeaderBytes {
		return 0, 0, nil, fmt.Errorf("%w: a value of %d bytes", ErrCorrupt, len(c.Payload))
	}
	return topic.PartitionID(binary.BigEndian.Uint64(c.Payload)), topic.Offset(binary.BigEndian.Uint64(c.Payload[8:])),
		c.Payload[valueHeaderBytes:], nil
}

// ValueChunk is the inverse of Chunk.Value.
func ValueChunk(id topic.PartitionID, base topic.Offset, value []byte) Chunk {
	head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(id)), uint64(base))
	return Chunk{Kind: KindValue, Payload: append(head, value...)}
}

// Source is a snapshot that is being read. Its methods are those of Reader.
type Source interface {
	Head() *Head
	Next() (Chunk, error)
}

// Reader reads and checks a snapshot. Each chunk that it returns is intact. The snapshot is complete only once Next has
// returned io.EOF.
type Reader struct {
	in     io.Reader
	head   *Head
	number uint64 // the number of the next chunk
	sum    hash.Hash
	buf    bytes.Buffer
	digest [sha256.Size]byte
	err    error

	version uint8 // the format version
}

// readBytes is the size of a Reader's input buffer.
const readBytes = 256 << 10

// NewReader reads magic, version and head.
func NewReader(in io.Reader) (*Reader, error) {
	r := &Reader{in: bufio.NewReaderSize(in, readBytes), sum: sha256.New()}
	if err := r.readMagic(); err != nil {
		return nil, err
	}

	c, err := r.chunk()
	if err != nil {
		return nil, err
	}
	if c.Kind != KindHead {
		return nil, fmt.Errorf("%w: it begins with a chunk of kind %d", ErrCorrupt, c.Kind)
	}

	r.head, err = parseHead(c.Payload, r.version)
	return r, err
}

func (r *Reader) readMagic() error {
	var b [magicBytes]byte
	n, err := io.ReadFull(r.in, b[:])
	switch {
	case err == io.EOF || err == io.ErrUnexpectedEOF:
		if n > 0 && bytes.HasPrefix([]byte(magic), b[:n]) {
			return fmt.Errorf("%w: it has %d bytes", ErrCorrupt, n)
		}
		return fmt.Errorf("%w: it has %d bytes", ErrNotSnapshot, n)
	case err != nil:
		return err
	case string(b[:len(magic)]) != magic:
		return fmt.Errorf("%w: it begins with %x", ErrNotSnapshot, b[:len(magic)])
	case b[len(magic)] == 0:
		return fmt.Errorf("%w: format version 0", ErrCorrupt)
	}

	r.version = b[len(magic)]
	r.sum.Write(b[:])
	return format.Backup.Check(int(r.version))
}

// Head returns the header of the snapshot.
func (r *Reader) Head() *Head { return r.head }

// Digest is the SHA-256 of everything before the end, in hex, once Next has returned io.EOF.
func (r *Reader) Digest() string { return hex.EncodeToString(r.digest[:]) }

// Next returns the next chunk after the head. io.EOF means that the snapshot is complete, has the right digest, and has
// no trailing bytes.
func (r *Reader) Next() (Chunk, error) {
	if r.err != nil {
		return Chunk{}, r.err
	}
	c, err := r.next()
	r.err = err
	return c, err
}

func (r *Reader) next() (Chunk, error) {
	c, err := r.chunk()
	switch {
	case err != nil:
		return Chunk{}, err
	case c.Kind == KindEnd:
		return Chunk{}, r.end(c.Payload)
	case c.Kind != KindSegment && c.Kind != KindValue && c.Kind != KindState && c.Kind != KindIndex:
		return Chunk{}, fmt.Errorf("%w: chunk %d is of kind %d", ErrCorrupt, r.number-1, c.Kind)
	}
	return c, nil
}

// end checks the digest and that no bytes follow.
func (r *Reader) end(payload []byte) error {
	if len(payload) != endBytes || binary.BigEndian.Uint64(payload) != r.number-1 ||
		!bytes.Equal(payload[8:], r.digest[:]) {
		return fmt.Errorf("%w: its end does not fit the %d chunks before it", ErrCorrupt, r.number-1)
	}

	var behind [1]byte
	switch n, err := io.ReadFull(r.in, behind[:]); {
	case n > 0:
		return fmt.Errorf("%w: it has trailing bytes", ErrCorrupt)
	case err != io.EOF:
		return err
	}
	return io.EOF
}

// chunk reads one chunk, checks its crc, and adds it to the hash of the stream.
func (r *Reader) chunk() (Chunk, error) {
	var head [chunkHeaderBytes]byte
	if _, err := io.ReadFull(r.in, head[:]); err != nil {
		return Chunk{}, cutShort(err, r.number)
	}

	size := int64(binary.BigEndian.Uint32(head[1:]))
	if size > ChunkBytesMax {
		return Chunk{}, fmt.Errorf("%w: chunk %d says that it has %d bytes", ErrCorrupt, r.number, size)
	}

	// The size is not verified yet. The buffer grows only as bytes arrive, so a false size costs no memory.
	r.buf.Reset()
	if _, err := io.CopyN(&r.buf, r.in, size); err != nil {
		return Chunk{}, cutShort(err, r.number)
	}

	payload := r.buf.Bytes()
	if got, want := checksum(r.number, head[:5], payload), binary.BigEndian.Uint32(head[5:]); got != want {
		return Chunk{}, fmt.Errorf("%w: CRC-32C of chunk %d is %08x, should be %08x", ErrCorrupt, r.number, got, want)
	}

	// The digest in the end chunk covers everything before that chunk, so take it before the chunk is hashed.
	if Kind(head[0]) == KindEnd {
		r.sum.Sum(r.digest[:0])
	}

	r.sum.Write(head[:])
	r.sum.Write(payload)
	r.number++
	return Chunk{Kind: Kind(head[0]), Payload: payload}, nil
}

// cutShort turns an early end of the stream into ErrCorrupt. It returns other errors unchanged, also if they wrap
// io.EOF, as that of a broken connection does.
func cutShort(err error, number uint64) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return fmt.Errorf("%w: it ends in chunk %d", ErrCorrupt, number)
	}
	return err
}
