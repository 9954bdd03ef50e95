package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// Chain is the hash of all entries up to Applied.
func (v *View) Chain() timeline.Chain { return v.chain }

// segmentChainsMax is the number of recent segments whose final Chain the state remembers.
const segmentChainsMax = 256

// ChainOfSegment returns the chain at the entry that ended a segment, or 0 if that is not known. With it, nodes can
// compare their histories even if one is far behind the other.
func (v *View) ChainOfSegment(number uint64) timeline.Chain {
	if back := v.Segment() - number; number < v.Segment() && back <= uint64(len(v.segmentChains)) {
		return v.segmentChains[uint64(len(v.segmentChains))-back]
	}
	return 0
}

// endSegmentChain notes the chain of the segment that the current entry ends.
func (v *View) endSegmentChain() {
	kept := v.segmentChains[max(len(v.segmentChains)+1-segmentChainsMax, 0):]
	v.segmentChains = append(slices.Clip(kept), v.chain)
}
