package state

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Chain is a hash of the indexes and bytes of all entries that a machine has applied or skipped. Two replicas with the
// same value at the same index have the same history. It detects faults, not attacks: XXH64 is not cryptographic.
//
// It is the sum of one hash for each entry, so subtracting the hashes of the latest entries gives an earlier value.
type Chain uint64

// Next returns the value after one more entry.
func (c Chain) Next(index uint64, entry []byte) Chain {
	var b [16]byte
	binary.BigEndian.PutUint64(b[0:], index)
	binary.BigEndian.PutUint64(b[8:], xxhash.Sum64(entry))
	return c + Chain(xxhash.Sum64(b[:]))
}

// Chain is the hash of all entries up to Applied.
func (v *View) Chain() Chain { return v.chain }

// segmentChainsMax is the number of recent segments whose final Chain the state remembers.
const segmentChainsMax = 256

// ChainOfSegment returns the chain at the entry that ended a segment, or 0 if that is not known. With it, nodes can
// compare their histories even if one is far behind the other.
func (v *View) ChainOfSegment(number uint64) Chain {
	if back := v.segment - number; number < v.segment && back <= uint64(len(v.segmentChains)) {
		return v.segmentChains[uint64(len(v.segmentChains))-back]
	}
	return 0
}

// endSegmentChain notes the chain of the segment that the current entry ends.
func (v *View) endSegmentChain() {
	kept := v.segmentChains[max(len(v.segmentChains)+1-segmentChainsMax, 0):]
	v.segmentChains = append(slices.Clip(kept), v.chain)
}
