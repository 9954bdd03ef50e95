package state

import (
	"encoding/binary"
	"iter"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ConsumerProtocol is the protocol type of consumers. Only its metadata and assignments have a known format.
const ConsumerProtocol = "consumer"

// Topics yields the topics to which a member has subscribed in any of its protocols, and those assigned to it.
func (m *KafkaMember) Topics(protocolType string) iter.Seq[topic.Name] {
	return func(yield func(topic.Name) bool) {
		more := protocolType == ConsumerProtocol && eachTopic(m.Assignment, true, yield)
		for _, p := range m.Protocols {
			more = more && eachTopic(p.Metadata, false, yield)
		}
	}
}

// eachTopic yields the valid names up to the first malformed field. It returns false if yield does. All versions of
// both formats begin alike, in big endian; only assignments have partitions:
//
//	version 2 | count 4 | count times: length 2, name, [count 4, count times: partition 4]
func eachTopic(b []byte, partitions bool, yield func(topic.Name) bool) bool {
	take := func(n uint64) (field []byte) {
		n = min(n, uint64(len(b)))
		field, b = b[:n], b[n:]
		return field
	}
	if len(b) < 6 {
		return true
	}

	for n := int32(binary.BigEndian.Uint32(take(6)[2:])); n > 0 && len(b) >= 2; n-- {
		name, err := topic.ParseName(string(take(uint64(binary.BigEndian.Uint16(take(2))))))
		if err == nil && !yield(name) {
			return false
		}
		if partitions && len(b) >= 4 {
			take(4 * uint64(max(int32(binary.BigEndian.Uint32(take(4))), 0)))
		}
	}

	return true
}
