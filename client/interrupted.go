package client

import (
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
)

// claimsLocked lists the records that the broker must leave with a member that stays. A record with an unsent release
// is among them: the release tells the broker that the record has started, and needs the lease to do so.
func (c *Consumer) claimsLocked() []protocol.HeldRecord {
	list := c.heldLocked()
	for _, item := range c.unsentReleasesLocked() {
		list = append(list, protocol.HeldRecord{ID: item.ID, Offset: item.Offset, Attempt: item.Attempt})
	}
	return list[:min(len(list), consumeWindowMax)]
}

func (c *Consumer) unsentReleasesLocked() (items []protocol.Settlement) {
	for i := range c.unsent {
		if item := c.unsent[i].item; item.Op == protocol.SettleRelease {
			items = append(items, item)
		}
	}
	return items
}

// releaseInterruptedLocked gives up the records whose work the end of the consumer interrupts, or the library has
// interrupted earlier. They use up no attempt. It does not wait for the broker's response.
func (c *Consumer) releaseInterruptedLocked() {
	var interrupted []*Delivery
	for _, held := range c.held.All() {
		d := *held
		_, isKeptAlive := c.alive.records[d]
		if d.viaConsume && isKeptAlive || d.interruptedLocked() {
			interrupted = append(interrupted, d)
		}
	}

	releases := c.unsentReleasesLocked()
	for _, d := range interrupted {
		if d.state == started {
			releases = append(releases, d.item(protocol.SettleRelease))
		}
		c.dropLocked(d)
	}

	if !c.accepted {
		return
	}
	for items := range slices.Chunk(releases, settleItemsMax) {
		// If the connection has failed, the broker takes the records back as those of a lost member.
		_ = c.sess.enqueue(&protocol.Settle{Sub: c.id, Items: items}, func(protocol.Message, error) {})
	}
}
