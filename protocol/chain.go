package protocol

import "github.com/waxwing-mq/waxwing/internal/codec"

// Kinds of messages in this file. A comment names the answer.
const (
	KindChainGet Kind = 147 // node, on a link of purpose chain (KindChainAt)
	KindChainAt  Kind = 148
)

var chainKinds = []kindInfo{
	kindOf[ChainGet]("CHAIN_GET"),
	kindOf[ChainAt]("CHAIN_AT"),
}

// ChainGet asks a node for the hash of all entries that it has applied up to an entry, and up to the end of a segment.
type ChainGet struct {
	Index   uint64
	Chain   uint64 // of the asking node, at Index
	Segment uint64
}

func (*ChainGet) Kind() Kind               { return KindChainGet }
func (m *ChainGet) fields(f *codec.Fields) { f.Uints(&m.Index, &m.Chain, &m.Segment) }

// ChainAt answers ChainGet.
type ChainAt struct {
	Index        uint64 // as asked, or the node's last entry if that is earlier; 0 = too long ago
	Chain        uint64 // at Index
	SegmentChain uint64 // 0 = not known
}

func (*ChainAt) Kind() Kind               { return KindChainAt }
func (m *ChainAt) fields(f *codec.Fields) { f.Uints(&m.Index, &m.Chain, &m.SegmentChain) }
