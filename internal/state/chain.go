package state

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// Chain is a hash of the indexes and bytes of all entries that a machine has applied or skipped. Two replicas with the
// same value at the same index have the same history. It detects faults, not attacks: XXH64 is not cryptographic.
type Chain uint64

// Next returns the value after one more entry.
func (c Chain) Next(index uint64, entry []byte) Chain {
	var b [24]byte
	binary.BigEndian.PutUint64(b[0:], uint64(c))
	binary.BigEndian.PutUint64(b[8:], index)
	binary.BigEndian.PutUint64(b[16:], xxhash.Sum64(entry))
	return Chain(xxhash.Sum64(b[:]))
}

// Chain is the hash of all entries up to Applied.
func (v *View) Chain() Chain { return v.chain }
