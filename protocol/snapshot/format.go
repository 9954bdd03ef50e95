package snapshot

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// A snapshot is a magic, a version and chunks, integers big-endian:
//
//	 0         7         8
//	+---------+---------+---------+---------+-- --+-----+
//	| WAXSNAP | version | head    | segment | ... | end |
//	|         | 0x01    |         |         |     |     |
//	+---------+---------+---------+---------+-- --+-----+
//
// A chunk:
//
//	 0      1         5         9
//	+------+---------+---------+---------------+
//	| kind | len u32 | crc u32 | len bytes     |
//	+------+---------+---------+---------------+
//
// crc is CRC-32C of the chunk's number in the stream (8 bytes, the head is 0), its kind, its len and its bytes. So a
// chunk that is moved to another place fails its checksum. The kinds of chunks, in their order:
//
//	1 head     once: where the snapshot comes from, and the list of its segments (Head)
//	2 segment  begins a segment: its description, as package storage encodes it
//	3 value    partition id (8 B), base offset (8 B), whole stored batches of that partition; by partition and offset
//	4 state    a chunk of the state machine's checkpoint; after the values of the last segment
//	5 end      once, last: the number of chunks before it (8 B), SHA-256 of everything before it (32 B)
//	6 index    only in a segment of the archive, before the end: where the values of each partition are
const (
	magic = "WAXSNAP"

	// EncryptedMagic begins a snapshot in the envelope of package archive, and every other object of that package.
	EncryptedMagic = "WAXARCH"

	magicBytes       = len(magic) + 1
	chunkHeaderBytes = 9
	valueHeaderBytes = 16
	endBytes         = 8 + 32
)

// Kind says what a chunk is.
type Kind byte

// Kinds.
const (
	KindHead    Kind = 1
	KindSegment Kind = 2
	KindValue   Kind = 3
	KindState   Kind = 4
	KindEnd     Kind = 5
	KindIndex   Kind = 6
)

// ChunkBytesMax bounds a chunk: the description of a segment with a million partitions is below it.
const ChunkBytesMax = 64 << 20

// The errors of a Reader about the contents of a stream wrap one of these.
var (
	ErrNotSnapshot = errors.New("this is not a Waxwing snapshot")
	ErrNewer       = format.ErrNewer
	ErrCorrupt     = errors.New("the snapshot is corrupt or truncated; use another copy")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum computes the crc of a chunk. head holds the chunk's kind and len.
func checksum(number uint64, head, payload []byte) uint32 {
	var at [8]byte
	binary.BigEndian.PutUint64(at[:], number)
	crc := crc32.Checksum(at[:], castagnoli)
	crc = crc32.Update(crc, castagnoli, head)
	return crc32.Update(crc, castagnoli, payload)
}
