package state

import "github.com/waxwing-mq/waxwing/cluster/state/feature"

// smallGroupBytes is enough for a few cursors and some dozen retries.
const smallGroupBytes = 4 << 10

// groupGrowth is memory that a command wants to add to a group.
type groupGrowth struct {
	recordBytes int // for single records
	cursorBytes int // for new cursors

	// finishes says that the command finishes work, as an acknowledgement does, or lets it be finished. Refusing that
	// would repeat jobs and keep the group full, so it may exceed the limits by half.
	finishes bool
}

// reserveGroupBytes checks whether a native group may use more memory. Changed cursors are counted only when the entry
// ends. So the memory is reserved until then, or the commands of one entry could exceed the limit together.
func (gm *groupMachine) reserveGroupBytes(g *Group, want groupGrowth) (Result, bool) {
	m := gm.m
	bytes := want.recordBytes + want.cursorBytes
	if bytes == 0 {
		return Result{}, true
	}

	limits := m.limits
	if want.finishes && m.next.Has(feature.GroupShares) {
		limits.OneGroupBytes += limits.OneGroupBytes / 2
		limits.PrincipalGroupBytes += limits.PrincipalGroupBytes / 2
		limits.GroupBytes += limits.GroupBytes / 2
	}

	use := m.usage.uses[g.ID]
	if want.recordBytes > 0 && use.records+use.growth+want.recordBytes > limits.OneGroupBytes {
		return limitReached(LimitGroupBytes,
			"at most %d bytes for records of group %s that failed, are parked, or were settled out of order; settle "+
				"older ones first", m.limits.OneGroupBytes, g.Name), false
	}

	held := use.records + len(use.cursors)*positionBytes
	if r, ok := m.checkGroupShare(&limits, g.Name, use.owner, held, use.growth+bytes); !ok || m.dryRun {
		return r, ok
	}

	if use.growth == 0 {
		m.usage.grown = append(m.usage.grown, use)
	}
	use.growth += bytes
	return Result{}, true
}

// newPositions counts the partitions among starts in which the group has no cursor yet.
func (gm *groupMachine) newPositions(g *Group, starts []Position) (n int) {
	for _, s := range starts {
		if part := gm.m.parts[s.Partition]; part != nil {
			if _, known := gm.peekCursor(g, part); !known {
				n++
			}
		}
	}
	return n
}

// checkNewCursors checks whether the groups of an identity may have n more cursors.
func (gm *groupMachine) checkNewCursors(by string, n int) (Result, bool) {
	return gm.m.checkGroupBytes(by, n*positionBytes)
}
