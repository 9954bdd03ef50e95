package api

import (
	"encoding/binary"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TopicName parses the name of a topic. Its error has the code InvalidTopic.
func TopicName(text string) (topic.Name, error) {
	name, err := topic.ParseName(text)
	if err != nil {
		return "", Errorf(InvalidTopic, "%v", err)
	}
	return name, nil
}

// TopicID is the id of a topic's incarnation. The prefix keeps it apart from the ids that Kafka reserves.
func TopicID(n topic.Incarnation) (id [16]byte) {
	copy(id[:], "waxwing")
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

// IncarnationOf is the reverse of TopicID. It reports false for an id that no topic can have.
func IncarnationOf(id [16]byte) (topic.Incarnation, bool) {
	n := topic.Incarnation(binary.BigEndian.Uint64(id[8:]))
	return n, TopicID(n) == id
}
