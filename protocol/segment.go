package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file.
const (
	KindSegmentRead Kind = 120 // from a node, on a link of purpose segments; response: KindSegmentData
	KindSegmentData Kind = 121
)

var segmentKinds = []kindInfo{
	kindOf[SegmentRead]("SEGMENT_READ"),
	kindOf[SegmentData]("SEGMENT_DATA"),
}

// Limits of a link of purpose segments.
const (
	SegmentPartBytes     = 512 << 10                     // the most bytes of a file in one SEGMENT_DATA
	SegmentFrameBytesMax = SegmentPartBytes + frameSlack // the cap of the frames on such a link
)

// SegmentRead asks another node for a piece of a file of one of its sealed segments.
type SegmentRead struct {
	Segment string // its name, as in STORAGE
	File    string
	Offset  uint64
	Max     uint64 // bytes that are wanted; the answer has at most SegmentPartBytes
}

func (*SegmentRead) Kind() Kind { return KindSegmentRead }
func (m *SegmentRead) fields(f *codec.Fields) {
	codec.Str(f, &m.Segment, nameBytes)
	codec.Str(f, &m.File, nameBytes)
	codec.Uint(f, &m.Offset)
	codec.Uint(f, &m.Max)
}

// SegmentData answers SegmentRead. Data is empty only at or after the file's end.
type SegmentData struct {
	Size   uint64 // the size of the whole file
	Offset uint64 // as asked for
	CRC    uint32 // CRC-32C of Data
	Data   []byte
}

func (*SegmentData) Kind() Kind { return KindSegmentData }
func (m *SegmentData) fields(f *codec.Fields) {
	codec.Uint(f, &m.Size)
	codec.Uint(f, &m.Offset)
	codec.Uint(f, &m.CRC)
	f.Bin(&m.Data, SegmentPartBytes)
}
