package protocol

import "github.com/waxwing-mq/waxwing/internal/codec"

// Kinds of messages in this file.
const (
	KindChainGet Kind = 147 // from a node, on a link of purpose chain; response: KindChainAt
	KindChainAt  Kind = 148
)

var chainKinds = []kindInfo{
	kindOf[ChainGet]("CHAIN_GET"),
	kindOf[ChainAt]("CHAIN_AT"),
}

// ChainGet asks a node for its running hash over all applied entries, at a raft index and at the end of a segment.
// Nodes compare these hashes to detect that their replicas have diverged.
type ChainGet struct {
	Index   uint64
	Chain   uint64 // the sender's own hash at Index
	Segment uint64
}

func (*ChainGet) Kind() Kind               { return KindChainGet }
func (m *ChainGet) fields(f *codec.Fields) { f.Uints(&m.Index, &m.Chain, &m.Segment) }

// ChainAt answers ChainGet.
type ChainAt struct {
	Index        uint64 // the requested index, or the node's last one if that is lower; 0 if it is too old
	Chain        uint64 // the hash at Index
	SegmentChain uint64 // the hash at the end of the segment; 0 if the node does not know it
}

func (*ChainAt) Kind() Kind               { return KindChainAt }
func (m *ChainAt) fields(f *codec.Fields) { f.Uints(&m.Index, &m.Chain, &m.SegmentChain) }
