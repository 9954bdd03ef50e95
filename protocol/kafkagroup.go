package protocol

import (
	"fmt"
	"strings"
)

// KafkaGroupInfo holds the properties that only a Kafka group has. The state and `waiting` come from the leader, so
// they are zero in lists and when the leader does not respond.
type KafkaGroupInfo struct {
	Protocol string `json:"protocol" doc:"The group.protocol of the current or last members: classic or consumer."`
	Assignor string `json:"assignor" doc:"The partition assignor, such as uniform or range."`
	Epoch    uint32 `json:"epoch" doc:"Increases with each rebalance. The classic protocol calls it the generation."`
	State    string `json:"state,omitempty" doc:"The Kafka group state, such as Stable. Not in lists."`
	Waiting  bool   `json:"waiting,omitempty" doc:"Consumers of the other protocol are waiting for the group to empty."`

	// They are separate from the members because of the nesting limit.
	Assignments []KafkaAssignment `json:"assignments,omitempty" doc:"For the listed members, in permitted topics."`

	More bool `json:"more,omitempty" doc:"The assignments were truncated at 10,000 partitions."`
}

// AssignedTo describes the partitions of a member for people, such as "orders/0-2,7 refunds/1". It is "" for none.
func (g *KafkaGroupInfo) AssignedTo(memberID string) string {
	var topics []string
	for _, a := range g.Assignments {
		if a.Member == memberID {
			topics = append(topics, a.Topic+"/"+formatRanges(a.Partitions))
		}
	}
	return strings.Join(topics, " ")
}

// KafkaAssignment lists the partitions of one topic that are assigned to a Kafka group member.
type KafkaAssignment struct {
	Member     string   `json:"member" doc:"The member's ID."`
	Topic      string   `json:"topic"`
	Partitions []uint32 `json:"partitions" doc:"In ascending order."`
}

// formatRanges writes ascending numbers as ranges, such as "0-2,7".
func formatRanges(numbers []uint32) string {
	var ranges []string
	for rest := numbers; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n] == rest[n-1]+1 {
			n++
		}

		text := fmt.Sprint(rest[0])
		if n > 1 {
			text = fmt.Sprintf("%d-%d", rest[0], rest[n-1])
		}
		ranges = append(ranges, text)
		rest = rest[n:]
	}

	return strings.Join(ranges, ",")
}
