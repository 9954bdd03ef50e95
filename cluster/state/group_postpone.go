package state

import "github.com/waxwing-mq/waxwing/internal/codec"

// SettleAndPostpone is a Settle whose items may also have the operation SettlePostpone.
type SettleAndPostpone struct{ Settle }

func (c *SettleAndPostpone) fields(f *codec.Fields) { c.fieldsUpTo(f, SettlePostpone) }

func (gm *groupMachine) onSettleAndPostpone(c *SettleAndPostpone, e *Effects) Result {
	return gm.onSettle(&c.Settle, e)
}

// Counted returns how many of the record's deliveries, up to the one with the given number, count as attempts. For the
// current delivery that is at least 1. For one that is over it can be too low, so that it never makes a record dead.
func (a Attempt) Counted(delivery uint64) uint64 { return delivery - min(a.Postponed, delivery) }

// WasPostponed reports whether a delivery is the last one that has ended, and was postponed.
func (a Attempt) WasPostponed(delivery uint64) bool { return a.LastPostponed && a.Count == delivery }
