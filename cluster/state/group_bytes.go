package state

import (
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupSharesSince is the first cluster version in which a full group leaves room for the other groups of its creator,
// and can still acknowledge.
const groupSharesSince format.ClusterVersion = 2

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
func (m *Machine) reserveGroupBytes(g *Group, want groupGrowth) (Result, bool) {
	bytes := want.recordBytes + want.cursorBytes
	if bytes == 0 {
		return Result{}, true
	}

	limits := m.limits
	if want.finishes && m.next.clusterVersion >= groupSharesSince {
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

	held := use.records + use.cursors*positionBytes
	if r, ok := m.checkGroupShare(&limits, g.Name, use.owner, held, use.growth+bytes); !ok || m.dryRun {
		return r, ok
	}

	if use.growth == 0 {
		m.usage.grown = append(m.usage.grown, use)
	}
	use.growth += bytes
	return Result{}, true
}

// checkGroupShare checks whether a group that holds some bytes may take more from the share of its creator.
//
// An admin often creates the groups of all teams. So a group may hold only as much as stays free in that share: a full
// group has half of it, and smaller ones can always grow. A very small group is never refused.
func (m *Machine) checkGroupShare(limits *Limits, name topic.Name, creator string, held, growth int) (Result, bool) {
	if m.next.clusterVersion < groupSharesSince || growth <= 0 {
		return m.checkGroupBytes(creator, growth)
	}

	size := held + growth
	if size <= min(m.limits.PrincipalGroupBytes/m.limits.Groups, smallGroupBytes) {
		return Result{}, true
	}

	_, _, ok := m.usage.groupBytes.allows(creator, growth+size, limits.GroupBytes, limits.PrincipalGroupBytes)
	if !ok {
		return limitReached(LimitGroupBytes, "group %s has %d bytes of state, and must leave as much free for the other "+
			"groups of %s; settle its older records, purge its dead ones, or give the nodes more memory", name, held,
			creator), false
	}
	return Result{}, true
}
