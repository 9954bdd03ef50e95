package kafkasession

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// mostNeeded is the most that one batch adds to a producerstate.KafkaShare: a window, and its producer.
const mostNeeded = 2

// reserveWindow refuses a batch that needs a new window or revives an old one, if its identity has half of the windows
// of Kafka's producers. It returns what it has taken from Account.NewWindows, which must be released with the answer.
func (b *ProduceBatch) reserveWindow(c *session.Caller, cmd *producerstate.Publish) (reserved int, _ *apierror.Error) {
	if b.Producer == [16]byte{} {
		return 0, nil
	}

	pending := &c.Account.NewWindows
	if pending.Acquire(c.Context(), mostNeeded) != nil {
		return 0, apierror.ErrShutdown
	}

	// A batch stops being pending only after it was applied. So the pending ones are read first, or it could be missed.
	mayAdd := pending.Used()
	if mayAdd <= c.Node.Replica.KafkaRoom() {
		return mostNeeded, nil
	}

	share := c.Node.Replica.KafkaShareOf(cmd)
	if share.Needs > 0 && share.Used+mayAdd <= share.Max {
		return mostNeeded, nil
	}

	pending.Release(mostNeeded)
	if share.Needs == 0 {
		return 0, nil
	}
	return b.reserveAlone(c, cmd)
}

// reserveAlone decides exactly. It waits for the identity's pending batches, because most add less than they reserve.
func (b *ProduceBatch) reserveAlone(c *session.Caller, cmd *producerstate.Publish) (reserved int, _ *apierror.Error) {
	// This node may be behind, and a batch with a recent window must never be refused. One request waits only once.
	if !b.Request.caughtUp {
		if fail := c.After(protocol.AfterLinearizable); fail != nil {
			return 0, fail
		}
		b.Request.caughtUp = true
	}

	pending := &c.Account.NewWindows
	if pending.Acquire(c.Context(), session.AllNewWindows) != nil {
		return 0, apierror.ErrShutdown
	}

	share := c.Node.Replica.KafkaShareOf(cmd)
	if share.Needs == 0 || share.Used+share.Needs <= share.Max {
		pending.Release(session.AllNewWindows - share.Needs)
		return share.Needs, nil
	}
	pending.Release(session.AllNewWindows)

	// Time makes room, so the error must be one that clients retry.
	return 0, apierror.Rejected(protocol.CodeOverloaded, fmt.Sprintf("limit reached: one identity can write %d pairs of "+
		"Kafka producer and partition, plus one for each producer, within 5 minutes; keep producers open, or give the "+
		"nodes more memory", share.Max)).WithLimit(apply.LimitKafkaProducers)
}
