package group

import (
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SkipsDeadLetter reports whether a batch in a topic is a dead letter that a group does not get. That is so if only a
// wildcard matches the topic, and the group consumes the original topic, too: it would run the same record twice.
func SkipsDeadLetter(spec *protocol.GroupSpec, in topic.Name, b *batch.Batch) bool {
	return b.IsDeadLetterIn(in) && spec.Matches(topic.Name(b.Origin.Topic)) && !slices.Contains(spec.Topics, string(in))
}
