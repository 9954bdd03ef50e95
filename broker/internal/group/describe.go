package group

import (
	"context"

	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// describersMax is how many requests of one node may wait at the leader; see answerLater.
const describersMax = 64

// KafkaStatus returns the result of Options.KafkaStatus on the leader, or nil if the leader does not answer.
func (c *Coordinators) KafkaStatus(ctx context.Context, name topic.Name) *protocol.KafkaGroupInfo {
	ctx, cancel := progress.WithTimeout(ctx, leasesTimeout, context.DeadlineExceeded)
	defer cancel()
	if link, _ := c.awaitLeader(ctx); link != nil {
		return link.describe(ctx, name).KafkaInfo
	}
	return c.options.KafkaStatus(name)
}

// describe tells another node what only the leader knows of a group.
func (r *remoteMembers) describe(id uint64, name topic.Name) {
	answer := &protocol.ConsumerGroup{}
	if g, ok := r.coordinators.options.Replica.View().Group(name); ok {
		answer.Info.Members = r.coordinators.localLeases(g)
		r.link.Reply(id, answer)
		return
	}

	// A Kafka group may be waiting for the log.
	r.answerLater(id, answer, func() protocol.Message {
		answer.Info.KafkaInfo = r.coordinators.options.KafkaStatus(name)
		return answer
	})
}

// answerLater answers a slow request without holding up the link's reader. If too many wait already, it sends the
// refusal at once.
func (r *remoteMembers) answerLater(id uint64, refusal protocol.Message, find func() protocol.Message) {
	select {
	case r.describers <- struct{}{}:
		r.describing.Go(func() {
			answer := find()
			<-r.describers
			r.link.Reply(id, answer)
		})
	default:
		r.link.Reply(id, refusal)
	}
}
