package group

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
)

// delivery identifies one delivery of a record.
type delivery struct {
	lease.Record
	attempt uint64
}

// repeatedSettlement is a request that settles deliveries again while their first settlement is still on its way into
// the log. The first one counts, but it may fail, so the request waits for its outcome.
type repeatedSettlement struct {
	holder     lease.Member
	deliveries []delivery // the deliveries that have no outcome yet
	answers    *pendingProposals
}

// awaitFirstSettlements lets the answer to the checked request wait for the settlements that it repeats.
func (c *settleCheck) awaitFirstSettlements(answers *pendingProposals) {
	if len(c.repeats) > 0 {
		answers.expect()
		c.repeated = append(c.repeated, &repeatedSettlement{c.holder, c.repeats, answers})
	}
}

// answerRepeatsLocked answers the repeated settlements that have nothing left to wait for. It is called when the table
// has the outcome of a proposal. fail is nil if the whole proposal was stored.
func (c *coordinator) answerRepeatsLocked(fail *apierror.Error) {
	c.repeated = slices.DeleteFunc(c.repeated, func(r *repeatedSettlement) bool {
		before := len(r.deliveries)
		r.deliveries = slices.DeleteFunc(r.deliveries, func(d delivery) bool {
			return c.closed != nil || !c.table.IsSettling(r.holder, d.Record, d.attempt)
		})

		// The error concerns this request only if the proposal included one of its deliveries.
		failed := fail != nil && len(r.deliveries) < before
		if !failed && len(r.deliveries) > 0 {
			return false
		}

		r.answers.finish(fail, 0)
		return true
	})
}
