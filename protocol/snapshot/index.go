package snapshot

import (
	"encoding/binary"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The payload of an index is a list of entries, and then their number (4 B). The index is the last chunk before the end
// chunk, whose size is fixed, so a reader can find it from the end of the stream. An entry:
//
//	 0              8             16         24       32
//	+--------------+-------------+----------+--------+
//	| partition id | base offset | position | number |
//	+--------------+-------------+----------+--------+
//
// An entry says where a chunk of KindValue begins in the stream, and which number that chunk has. The first value of
// each partition gets an entry, and then one value after every indexSpacingBytes. An entry covers the values up to the
// next entry, or up to the index.
const (
	indexEntryBytes   = 32
	indexSpacingBytes = 1 << 20
)

// indexEntries is the index that a Writer collects.
type indexEntries struct {
	list      []byte            // the encoded entries
	partition topic.PartitionID // the partition of the last entry
	position  uint64            // the position in the last entry
}

// addIndexEntry adds an entry for the value that is written next, if that value needs one.
func (w *Writer) addIndexEntry(id topic.PartitionID, base topic.Offset) {
	entries := &w.entries
	if entries.list != nil && id == entries.partition && w.position-entries.position < indexSpacingBytes {
		return
	}
	entries.partition = id
	entries.position = w.position
	for _, v := range []uint64{uint64(id), uint64(base), w.position, w.number} {
		entries.list = binary.BigEndian.AppendUint64(entries.list, v)
	}
}

// index appends the index.
func (w *Writer) index(dst []byte) []byte {
	count := uint32(len(w.entries.list) / indexEntryBytes)
	return w.Chunk(dst, KindIndex, w.entries.list, binary.BigEndian.AppendUint32(nil, count))
}
