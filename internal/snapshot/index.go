package snapshot

import (
	"encoding/binary"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The payload of an index is a list of marks, and then their number (4 B). It is the last chunk before the end, whose
// size is fixed, so a reader finds it from behind. A mark:
//
//	 0              8             16         24       32
//	+--------------+-------------+----------+--------+
//	| partition id | base offset | position | number |
//	+--------------+-------------+----------+--------+
//
// It says where a chunk of KindValue begins in the stream, and which number it has. The first value of each partition
// has one, and then a value after every markSpacing bytes. The values of a mark end at the next mark, or at the index.
const (
	markBytes   = 32
	markSpacing = 1 << 20
)

// marks is the index that a Writer collects.
type marks struct {
	list      []byte
	partition topic.PartitionID // of the last mark
	position  uint64
}

// mark notes the value that is written next, if it needs a mark.
func (w *Writer) mark(id topic.PartitionID, base topic.Offset) {
	m := &w.marks
	if m.list != nil && id == m.partition && w.position-m.position < markSpacing {
		return
	}
	m.partition = id
	m.position = w.position
	for _, v := range []uint64{uint64(id), uint64(base), w.position, w.number} {
		m.list = binary.BigEndian.AppendUint64(m.list, v)
	}
}

// index appends the index.
func (w *Writer) index(dst []byte) []byte {
	return w.Chunk(dst, KindIndex, w.marks.list, binary.BigEndian.AppendUint32(nil, uint32(len(w.marks.list)/markBytes)))
}
