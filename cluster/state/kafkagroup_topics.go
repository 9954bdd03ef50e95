package state

import (
	"encoding/binary"
	"iter"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ConsumerProtocol is the protocol type of consumers. Only its metadata and assignments have a known format.
const ConsumerProtocol = "consumer"

// Topics yields the topics to which a member has subscribed in any of its protocols, and those assigned to it. For
// the consumer protocol, it yields only KafkaConsumer.Subscribed, and not the matches of a regular expression.
func (m *KafkaMember) Topics(protocolType string) iter.Seq[topic.Name] {
	return func(yield func(topic.Name) bool) {
		for _, name := range m.Subscribed {
			if !yield(name) {
				return
			}
		}

		yieldName := func(name topic.Name, _ []byte) bool { return yield(name) }
		more := protocolType == ConsumerProtocol && eachTopic(m.Assignment, true, yieldName)
		for _, p := range m.Protocols {
			more = more && eachTopic(p.Metadata, false, yieldName)
		}
	}
}

// Partitions yields the topic and index of each partition that a member has, also of those that it is giving up. A
// client computes a classic assignment, so that may repeat partitions, or name some that do not exist.
func (m *KafkaMember) Partitions(v *View, protocolType string) iter.Seq2[topic.Name, uint32] {
	return func(yield func(topic.Name, uint32) bool) {
		if protocolType != ConsumerProtocol {
			return
		}

		for _, owned := range m.Owned {
			p, exists := v.Partition(owned.ID)
			if exists && !yield(p.Topic, p.Index) {
				return
			}
		}

		eachTopic(m.Assignment, true, func(name topic.Name, indexes []byte) bool {
			for ; len(indexes) >= 4; indexes = indexes[4:] {
				if !yield(name, binary.BigEndian.Uint32(indexes)) {
					return false
				}
			}
			return true
		})
	}
}

// eachTopic yields the valid topic names in a consumer's subscription or assignment, up to the first malformed field.
// It returns false if yield does. All versions of both formats begin alike, and only assignments have partitions. The
// numbers below are sizes in bytes; integers are big-endian:
//
//	version 2 | count 4 | count times: length 2, name, [count 4, count times: partition 4]
func eachTopic(b []byte, partitions bool, yield func(name topic.Name, indexes []byte) bool) bool {
	// The bytes come from a client, so take returns a short field instead of reading past the end.
	take := func(n uint64) (field []byte) {
		n = min(n, uint64(len(b)))
		field, b = b[:n], b[n:]
		return field
	}

	if len(b) < 6 {
		return true
	}

	take(2) // the version
	count := int32(binary.BigEndian.Uint32(take(4)))
	for ; count > 0 && len(b) >= 2; count-- {
		nameBytes := binary.BigEndian.Uint16(take(2))
		name := take(uint64(nameBytes))

		var indexes []byte
		if partitions && len(b) >= 4 {
			partitionCount := max(int32(binary.BigEndian.Uint32(take(4))), 0) // A null array has the count -1.
			indexes = take(4 * uint64(partitionCount))
		}

		if topic.IsName(string(name)) && !yield(topic.Name(name), indexes) {
			return false
		}
	}

	return true
}
