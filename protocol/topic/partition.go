package topic

import "encoding/binary"

// PartitionFor places a key as Kafka's Java client does: (murmur2(key) & 0x7fffffff) mod n. Every client of every
// language must agree (testdata/partition.json). No partitions (n = 0) count as one.
func PartitionFor(key []byte, n uint32) uint32 {
	if n <= 1 {
		return 0
	}
	return (murmur2(key) & 0x7fffffff) % n
}

// murmur2 is the 32-bit MurmurHash2, with Kafka's seed.
func murmur2(key []byte) uint32 {
	const seed, m = 0x9747b28c, 0x5bd1e995
	h := seed ^ uint32(len(key))
	for ; len(key) >= 4; key = key[4:] {
		k := binary.LittleEndian.Uint32(key) * m
		h = h*m ^ (k^k>>24)*m
	}

	if len(key) > 0 {
		var rest [4]byte
		copy(rest[:], key)
		h = (h ^ binary.LittleEndian.Uint32(rest[:])) * m
	}

	h = (h ^ h>>13) * m
	return h ^ h>>15
}
