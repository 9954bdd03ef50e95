package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const awaitsClockText = "records with a TTL or a delay are refused, because the nodes' clocks are more than 7 days " +
	"ahead of the cluster's time; an admin must first check the clocks, and then run 'waxwing cluster accept-clock'"

// checkTTL refuses a batch with a TTL while log time awaits a jump, which would end that TTL.
func (n *Node) checkTTL(info batch.Info) *apierror.Error {
	if info.MinTTLMs > 0 && n.Replica.AwaitsClockAcceptance() {
		return apierror.Invalid("%s", awaitsClockText)
	}
	return nil
}
