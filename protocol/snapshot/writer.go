package snapshot

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Writer encodes a snapshot, chunk by chunk. Its methods append to a buffer that the caller sends. Begin comes first,
// End last.
type Writer struct {
	Indexed bool // End adds an index of the values; they must be those of one segment

	number   uint64 // the number of the next chunk
	position uint64 // where the next chunk begins in the stream
	entries  indexEntries
	sum      hash.Hash
}

// Begin appends magic, version and head.
func (w *Writer) Begin(dst []byte, h *Head) []byte {
	start := len(dst)
	w.sum = sha256.New()
	dst = append(append(dst, magic...), max(h.Version, 1))
	w.sum.Write(dst[start:])
	w.position = uint64(magicBytes)
	return w.Chunk(dst, KindHead, codec.AppendStruct(format.Backup.AppendTrialField(nil, h.Version), h.fields))
}

// Chunk appends a chunk whose payload is the parts, at most ChunkBytesMax bytes together.
func (w *Writer) Chunk(dst []byte, k Kind, parts ...[]byte) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, chunkHeaderBytes)...)
	for _, part := range parts {
		dst = append(dst, part...)
	}

	head := dst[start : start+chunkHeaderBytes]
	payload := dst[start+chunkHeaderBytes:]
	head[0] = byte(k)
	binary.BigEndian.PutUint32(head[1:], uint32(len(payload)))
	binary.BigEndian.PutUint32(head[5:], checksum(w.number, head[:5], payload))
	w.sum.Write(dst[start:])
	w.number++
	w.position += uint64(len(dst) - start)
	return dst
}

// Value appends a chunk of whole stored batches.
func (w *Writer) Value(dst []byte, id topic.PartitionID, base topic.Offset, value []byte) []byte {
	if w.Indexed {
		w.addIndexEntry(id, base)
	}
	head := binary.BigEndian.AppendUint64(make([]byte, 0, valueHeaderBytes), uint64(id))
	return w.Chunk(dst, KindValue, binary.BigEndian.AppendUint64(head, uint64(base)), value)
}

// End appends the last chunk.
func (w *Writer) End(dst []byte) []byte {
	if w.Indexed {
		dst = w.index(dst)
	}
	end := binary.BigEndian.AppendUint64(make([]byte, 0, endBytes), w.number)
	return w.Chunk(dst, KindEnd, w.sum.Sum(end))
}
