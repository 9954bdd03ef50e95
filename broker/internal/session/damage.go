package session

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
)

// damage is what a member of a group knows of the damaged records that it has given back. They end the member only
// when it can get no intact ones. The coordinator leases them before new records, so a worker that ended at once would
// get nothing else after each restart.
type damage struct {
	last   *apierror.Error
	lastAt time.Time

	onlySince time.Time // since when the member has had nothing else; zero after an intact record
}

// meetDamage notes a damaged record, and returns fail if the member must end now. That is for the cases in which no
// word of the coordinator comes: some damaged record is always due, or the leader is a node of 0.3.0.
func (c *consumer) meetDamage(fail *apierror.Error, hasOtherLeases bool) *apierror.Error {
	now := time.Now()
	c.damage.last = fail
	c.damage.lastAt = now

	switch {
	case hasOtherLeases: // An error now would end those.
	case c.damage.onlySince.IsZero():
		c.damage.onlySince = now
	case now.Sub(c.damage.onlySince) >= refusedDelay:
		return fail
	}
	return nil
}

// damageIfExhausted returns the last damage if the coordinator has no other record for the member.
func (c *consumer) damageIfExhausted() *apierror.Error {
	// By now the record is due again. If it does not come, it was repaired or has gone to another member.
	if c.damage.last == nil || time.Since(c.damage.lastAt) > refusedDelay || c.busy() {
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.membership == nil || !c.membership.exhausted {
		return nil
	}
	return c.damage.last
}
