package state

import (
	"crypto/sha256"
	"iter"
	"math"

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
func (h *Holder) fields(f *codec.Fields) { f.Fixed(h[:]) }

// DetachLeases records leases that belong to an identity instead of a connection, so that the next leader knows them.
// A Settle ends them. The state does not know when they expire: the leader does.
type DetachLeases struct {
	Group  topic.Name
	ID     GroupID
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

func (c *DetachLeases) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Resets)
	c.Holder.fields(f)
	codec.Packed(f, &c.Items, SettleItemsMax, (*Lease).fields)
}

func (l *Lease) fields(f *codec.Fields) {
	codec.Uint(f, &l.Partition)
	codec.UintMax(f, &l.Offset, math.MaxInt64)
	codec.Uint(f, &l.Attempt)
}

// onDetachLeases records leases in order. If it reaches a limit, Result.Offsets has the number of the item at which it
// stopped.
func (gm *groupMachine) onDetachLeases(c *DetachLeases, _ *Effects) Result {
	g, r, ok := gm.deliveringGroup(c.Group, c.ID, c.Resets)
	if !ok {
		return r
	}

	for i, l := range c.Items {
		if refusal, ok := gm.detachLease(g, c.Holder, l); !ok {
			refusal.Offsets = []topic.Offset{topic.Offset(i)}
			return refusal
		}
	}
	return r
}

// detachLease records a lease, and returns false if that would exceed a limit. It skips a delivery that is over or
// cannot exist.
func (gm *groupMachine) detachLease(g *Group, h Holder, l Lease) (Result, bool) {
	part := gm.m.parts[l.Partition]
	if part == nil || !g.Spec.Matches(part.name) || l.Offset >= part.next {
		return Result{}, true
	}

	cur, known := gm.peekCursor(g, part)
	if cur.Settled(l.Offset) || l.Attempt != cur.Attempt(l.Offset).Count+1 {
		return Result{}, true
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
	if r, ok := gm.reserveGroupBytes(g, growth); !ok {
		return r, false
	}

	cur = gm.editCursor(g, part)
	cur.holders = sparseWith(cur.holders, cur.edit, l.Offset, h)
	return Result{}, true
}

// releaseLease ends the detached lease of a record, if it has one.
func (gm *groupMachine) releaseLease(g *Group, part *partition, at topic.Offset) {
	if cur, _ := gm.peekCursor(g, part); cur.IsDetached(at) {
		cur = gm.editCursor(g, part)
		cur.holders = sparseWithout(cur.holders, cur.edit, at, at+1)
	}
}

// IsDetached reports whether a record has a detached lease.
func (c *Cursor) IsDetached(at topic.Offset) bool {
	_, ok := sparseGet(c.holders, at)
	return ok
}

// dropDetachedLeases ends the leases of a group in the selected topics, because nobody can settle them any more.
func (gm *groupMachine) dropDetachedLeases(g *Group, selects func(topic.Name) bool) {
	for _, part := range gm.cursorsOf(g) {
		if cur, _ := gm.peekCursor(g, part); cur.holders.len() > 0 && selects(part.name) {
			gm.editCursor(g, part).holders = nil
		}
	}
}

// DetachedLeases yields the records whose current delivery is leased to an identity, in order.
func (c *Cursor) DetachedLeases() iter.Seq2[topic.Offset, Holder] { return sparseFrom(c.holders, 0) }
