package manage

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// NearlyFullQueues describes the queues above protocol.NearlyFullPercent that the caller may see, the fullest first.
func NearlyFullQueues(c *session.Caller) (queues []protocol.TopicInfo) {
	subject := c.Subject()
	c.Node.Replica.View().Topics("", func(t *topicstate.Topic) bool {
		if backlog.HasLimit(t) && session.Describing.Decide(subject, t.Name).Allow {
			if info := topicInfo(c, t); info.IsNearlyFull() {
				queues = append(queues, info)
			}
		}
		return true
	})

	slices.SortStableFunc(queues, func(a, b protocol.TopicInfo) int { return cmp.Compare(b.FullPercent, a.FullPercent) })
	return queues
}
