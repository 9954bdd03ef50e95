package group

import (
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Any is a native group or a Kafka group. One of the fields is nil.
type Any struct {
	Native *groupstate.Group
	Kafka  *groupstate.KafkaGroup
}

// Name returns the name of the group.
func (g Any) Name() topic.Name {
	if g.Native != nil {
		return g.Native.Name
	}
	return g.Kafka.Name
}
