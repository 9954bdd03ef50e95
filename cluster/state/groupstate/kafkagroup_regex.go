package groupstate

import (
	"iter"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// KafkaRegex is the regular expression of a member. It covers only the topics that the member's identity may read.
//
// The state has its text and not its matches, so that it also covers topics that appear later. This package never
// evaluates one: that would need the policy and delay all writes, and two releases of Go could disagree.
type KafkaRegex struct {
	Principal, Text string
}

func kafkaRegexFields(f *codec.Fields, r *KafkaRegex) {
	codec.Str(f, &r.Principal, field.PrincipalBytesMax)
	codec.Str(f, &r.Text, KafkaRegexBytesMax)
}

// KafkaRegexes yields the name of each Kafka group with each expression of its members, or of its last ones.
func (v *GroupView) KafkaRegexes() iter.Seq2[topic.Name, KafkaRegex] {
	return func(yield func(topic.Name, KafkaRegex) bool) {
		for g := range v.KafkaGroups("") {
			for _, regex := range append(g.regexes(), v.attachments.history(g.Name).regexes...) {
				if !yield(g.Name, regex) {
					return
				}
			}
		}
	}
}

// regexes returns the distinct regular expressions of the members, in the order of the members.
func (g *KafkaGeneration) regexes() (list []KafkaRegex) {
	listed := map[KafkaRegex]bool{}
	for i := range g.Members {
		regex := KafkaRegex{g.Members[i].Principal, g.Members[i].Regex}
		if regex.Text != "" && !listed[regex] {
			listed[regex] = true
			list = append(list, regex)
		}
	}

	return list
}
