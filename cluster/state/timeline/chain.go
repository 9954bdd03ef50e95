package timeline

import (
	"encoding/binary"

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
