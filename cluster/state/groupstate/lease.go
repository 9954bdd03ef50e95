package groupstate

import (
	"crypto/sha256"
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Holder is an identity that has detached leases, as a hash of its principal.
type Holder [16]byte

// HolderOf returns the holder for a principal.
func HolderOf(principal string) Holder {
	sum := sha256.Sum256([]byte(principal))
	return Holder(sum[:])
}

func (Holder) size() int                 { return 24 }
func (h *Holder) Fields(f *codec.Fields) { f.Fixed(h[:]) }

// DetachLeases records leases that belong to an identity instead of a connection, so that the next leader knows them.
// A Settle ends them. The state does not know when they expire: the leader does.
type DetachLeases struct {
	Group  topic.Name
	ID     topic.GroupID
	Resets uint64
	Holder Holder
	Items  []Lease
}

// Lease is one delivery of a record.
type Lease struct {
	Partition topic.PartitionID
	Offset    topic.Offset
	Attempt   uint64 // the number of the delivery, from 1
}

func (c *DetachLeases) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Resets)
	c.Holder.Fields(f)
	codec.Packed(f, &c.Items, SettleItemsMax, (*Lease).Fields)
}

func (l *Lease) Fields(f *codec.Fields) {
	codec.Uint(f, &l.Partition)
	codec.UintMax(f, &l.Offset, math.MaxInt64)
	codec.Uint(f, &l.Attempt)
}

// DetachLeases records leases in order. If it reaches a limit, Result.Offsets has the number of the item at which it
// stopped.
func (m *Machine) DetachLeases(c *DetachLeases, _ *apply.Effects) apply.Result {
	g, r, ok := m.deliveringGroup(c.Group, c.ID, c.Resets)
	if !ok {
		return r
	}

	for i, l := range c.Items {
		if refusal, ok := m.detachLease(g, c.Holder, l); !ok {
			refusal.Offsets = []topic.Offset{topic.Offset(i)}
			return refusal
		}
	}
	return r
}

// detachLease records a lease, and returns false if that would exceed a limit. It skips a delivery that is over or
// cannot exist.
func (m *Machine) detachLease(g *Group, h Holder, l Lease) (apply.Result, bool) {
	part := m.parts.Find(l.Partition)
	if part == nil || !g.Spec.Matches(part.Topic()) || l.Offset >= part.Next() {
		return apply.Result{}, true
	}

	cur, known := m.peekCursor(g, part)
	if cur.Settled(l.Offset) || l.Attempt != cur.Attempt(l.Offset).Count+1 {
		return apply.Result{}, true
	}

	recordBytes, cursorBytes := h.size(), 0
	if l.Offset == cur.AckFloor || cur.Redelivered(l.Offset) {
		// These records are exempt from the limit: a full group can shrink only if they are delivered and settled.
		recordBytes = 0
	}
	if !known {
		cursorBytes = positionBytes
	}

	growth := groupGrowth{recordBytes: recordBytes, cursorBytes: cursorBytes, finishes: recordBytes == 0}
	if r, ok := m.reserveGroupBytes(g, growth); !ok {
		return r, false
	}

	cur = m.editCursor(g, part)
	cur.holders = sparseWith(cur.holders, cur.edit, l.Offset, h)
	return apply.Result{}, true
}

// releaseLease ends the detached lease of a record, if it has one.
func (m *Machine) releaseLease(g *Group, part *topicstate.LivePartition, at topic.Offset) {
	if cur, _ := m.peekCursor(g, part); cur.IsDetached(at) {
		cur = m.editCursor(g, part)
		cur.holders = sparseWithout(cur.holders, cur.edit, at, at+1)
	}
}

// IsDetached reports whether a record has a detached lease.
func (c *Cursor) IsDetached(at topic.Offset) bool {
	_, ok := sparseGet(c.holders, at)
	return ok
}

// dropDetachedLeases ends the leases of a group in the selected topics, because nobody can settle them any more.
func (m *Machine) dropDetachedLeases(g *Group, selects func(topic.Name) bool) {
	for _, part := range m.cursorsOf(g) {
		if cur, _ := m.peekCursor(g, part); cur.holders.len() > 0 && selects(part.Topic()) {
			m.editCursor(g, part).holders = nil
		}
	}
}

// DetachedLeases yields the records whose current delivery is leased to an identity, in order.
func (c *Cursor) DetachedLeases() iter.Seq2[topic.Offset, Holder] { return sparseFrom(c.holders, 0) }
