package groupstate

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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

		m.eachEntry(protocolType, func(text, _ []byte) bool {
			name, valid := validName(text)
			return !valid || yield(name)
		})
	}
}

// NameCounts returns upper bounds of the names that Topics yields for the subscriptions and for the assignment, with
// all repeats. It reads none of them.
func (m *KafkaMember) NameCounts(protocolType string) (subscribed, assigned int) {
	subscribed = len(m.Subscribed)
	if protocolType != ConsumerProtocol {
		return subscribed, 0
	}

	for _, p := range m.Protocols {
		subscribed += entryCount(p.Metadata)
	}
	return subscribed, entryCount(m.Assignment)
}

// namesTopic reports whether Topics yields a name. It allocates nothing, because it runs for the members of all groups.
func (m *KafkaMember) namesTopic(protocolType string, name topic.Name) bool {
	if slices.Contains(m.Subscribed, name) {
		return true
	}

	found := !m.eachEntry(protocolType, func(text, _ []byte) bool { return string(text) != string(name) })
	return found && topic.IsName(string(name))
}

// eachEntry yields the entries of a classic consumer's assignment and subscriptions. It returns false if yield does.
func (m *KafkaMember) eachEntry(protocolType string, yield func(name, indexes []byte) bool) bool {
	if protocolType != ConsumerProtocol {
		return true
	}

	more := eachTopic(m.Assignment, true, yield)
	for _, p := range m.Protocols {
		more = more && eachTopic(p.Metadata, false, yield)
	}
	return more
}

func validName(text []byte) (name topic.Name, valid bool) {
	if !topic.IsName(string(text)) {
		return "", false
	}
	return topic.Name(text), true
}

// Partitions yields the topic and index of each partition that a member has, also of those that it is giving up. A
// client computes a classic assignment, so that may repeat partitions, or name some that do not exist.
func (m *KafkaMember) Partitions(v *topicstate.TopicView, protocolType string) iter.Seq2[topic.Name, uint32] {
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

		eachTopic(m.Assignment, true, func(text, indexes []byte) bool {
			name, valid := validName(text)
			for ; valid && len(indexes) >= 4; indexes = indexes[4:] {
				if !yield(name, binary.BigEndian.Uint32(indexes)) {
					return false
				}
			}
			return true
		})
	}
}

// topicListHeadBytes is the size of the version and the count; see eachTopic.
const topicListHeadBytes = 6

// entryCount returns how many entries eachTopic yields at most.
func entryCount(b []byte) int {
	if len(b) < topicListHeadBytes {
		return 0
	}

	const entryBytesMin = 2
	declared := int(int32(binary.BigEndian.Uint32(b[2:])))
	return min(max(declared, 0), (len(b)-topicListHeadBytes)/entryBytesMin)
}

// eachTopic yields the entries of a consumer's subscription or assignment, up to the first malformed field. A name may
// be invalid. It returns false if yield does. All versions of both formats begin alike, and only assignments have
// partitions. The numbers below are sizes in bytes; integers are big-endian:
//
//	version 2 | count 4 | count times: length 2, name, [count 4, count times: partition 4]
func eachTopic(b []byte, partitions bool, yield func(name, indexes []byte) bool) bool {
	// The bytes come from a client, so take returns a short field instead of reading past the end.
	take := func(n uint64) (field []byte) {
		n = min(n, uint64(len(b)))
		field, b = b[:n], b[n:]
		return field
	}

	count := entryCount(b)
	take(topicListHeadBytes)

	for ; count > 0 && len(b) >= 2; count-- {
		nameBytes := binary.BigEndian.Uint16(take(2))
		name := take(uint64(nameBytes))

		var indexes []byte
		if partitions && len(b) >= 4 {
			partitionCount := max(int32(binary.BigEndian.Uint32(take(4))), 0) // A null array has the count -1.
			indexes = take(4 * uint64(partitionCount))
		}

		if !yield(name, indexes) {
			return false
		}
	}

	return true
}
