package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/internal/guard"
)

// subscribedTopics reads the metadata of a consumer as version 0, with which all later versions begin.
func subscribedTopics(metadata []byte) []string {
	if len(metadata) < 2 {
		return nil
	}

	var m kmsg.ConsumerMemberMetadata
	err := guard.Decode(guard.KafkaRequest, func() error { return m.ReadFrom(slices.Concat([]byte{0, 0}, metadata[2:])) })
	if err != nil {
		return nil
	}
	slices.Sort(m.Topics)
	return m.Topics
}

func sameTopics(a, b []byte) bool { return slices.Equal(subscribedTopics(a), subscribedTopics(b)) }

// filterMetadata keeps only the subscribed topics that are not hidden. It drops all other fields, because they may name
// topics, too.
func filterMetadata(metadata []byte, hidden func(string) bool) []byte {
	m := kmsg.ConsumerMemberMetadata{Topics: slices.DeleteFunc(subscribedTopics(metadata), hidden)}
	return m.AppendTo(nil)
}

// filterAssignment keeps only the partitions of topics that are not hidden.
func filterAssignment(assignment []byte, hidden func(string) bool) []byte {
	var a kmsg.ConsumerMemberAssignment
	err := guard.Decode(guard.KafkaRequest, func() error { return a.ReadFrom(assignment) })
	if err != nil {
		return nil
	}
	a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.ConsumerMemberAssignmentTopic) bool { return hidden(t.Topic) })
	a.Version, a.UserData = 0, nil
	return a.AppendTo(nil)
}
