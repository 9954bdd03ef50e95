package state

import "slices"

// usage says what identities hold of everything that clients can make grow, besides producers. All of it follows from
// the state.
//
// These callers can make the fields of View and Machine grow, within these limits:
//
//	topics, parts                 who may create topics, or publish under auto_create: Limits.Topics, Partitions
//	groups                        who may manage groups: Limits.Groups
//	cursors                       members of groups: Limits.GroupBytes and its neighbours, GroupParked
//	kafkaGroups                   who may consume: the limits of groups and of cursors
//	attachments                   who may manage or join groups: Limits.GroupBytes
//	scheduled, due                publishers of delayed records: Limits.Scheduled, ScheduledBytes
//	transactions, their ranges    transactional producers: Limits.Transactions, TransactionalIDs, TransactionBytes
//	producers                     publishers: Limits.Producers, Windows, Batches; the identity with most loses some
//	policy, revocations           admins alone: Limits.PolicyBytes, Revocations
//	members, tickets              nodes and admins alone: membersMax, a few ticket keys
//	kafkaAddresses, memories      nodes alone: membersMax
//	moved, dirty, scratch         one entry, which has a size
//
// The rest are numbers and short texts.
type usage struct {
	topics, partitions, groups, groupBytes, scheduled, scheduledBytes *shares
	transactions, transactionBytes                                    *shares

	idleIDs idleIDs
	uses    map[GroupID]*groupUse
	grown   []*groupUse // by the current entry
}

// groupUse is what one group uses of the limits.
type groupUse struct {
	owner   string
	records int // bytes for single records, as of the view
	growth  int // bytes that the current entry may have added
}

func newUsage() usage {
	return usage{topics: newShares(), partitions: newShares(), groups: newShares(), groupBytes: newShares(),
		scheduled: newShares(), scheduledBytes: newShares(), transactions: newShares(), transactionBytes: newShares(),
		idleIDs: idleIDs{newShares(), map[string][]*transactionalID{}}, uses: map[GroupID]*groupUse{}}
}

func (u *usage) addGroup(g *Group) {
	u.groups.add(g.CreatedBy, 1)
	u.uses[g.ID] = &groupUse{owner: g.CreatedBy}
}

func (u *usage) dropGroup(g *Group) {
	u.groups.add(g.CreatedBy, -1)
	delete(u.uses, g.ID)
}

// replace counts a cursor in place of the old one; old is nil if there was none.
func (u *usage) replace(key cursorKey, old, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.recordBytes()
	if old != nil {
		bytes -= old.recordBytes()
	} else {
		u.groupBytes.add(use.owner, positionBytes)
	}
	use.records += bytes
	u.groupBytes.add(use.owner, bytes)
}

// forget stops counting a cursor.
func (u *usage) forget(key cursorKey, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.recordBytes()
	use.records -= bytes
	u.groupBytes.add(use.owner, -bytes-positionBytes)
}

// endEntry clears the reservations of the entry, because its cursors are counted by now.
func (u *usage) endEntry() {
	for _, use := range u.grown {
		use.growth = 0
	}
	clear(u.grown)
	u.grown = u.grown[:0]
}

// count counts everything in a restored state.
func (u *usage) count(v *View) {
	v.allTopics(func(t *Topic) bool {
		u.topics.add(t.CreatedBy, 1)
		u.partitions.add(t.CreatedBy, len(t.Partitions))
		return true
	})

	for g := range v.Groups("") {
		u.addGroup(g)
	}

	for g := range v.KafkaGroups("") {
		u.kafkaGroup(g, 1)
	}

	for a := range v.attachments.byQueue.all() {
		creator, _ := v.GroupCreator(a.Group)
		u.groupBytes.add(creator, a.bytes())
	}

	for history := range v.attachments.histories.all() {
		creator, _ := v.GroupCreator(history.group)
		u.groupBytes.add(creator, history.bytes())
	}

	for key, c := range v.cursors.entries("") {
		u.replace(readCursorKey(key), nil, c)
	}

	for s := range v.Schedule(0) {
		u.schedule(s, 1)
	}

	for _, id := range slices.SortedFunc(v.transactions.all(), (*transactionalID).compareAge) {
		if id.phase == TransactionOpen {
			u.transaction(v.expand(id), 1)
		} else {
			u.idleIDs.add(id)
		}
	}
}

// kafkaGroup counts a Kafka group: n is 1 when it is added, -1 when it is removed.
func (u *usage) kafkaGroup(g *KafkaGroup, n int) {
	u.groups.add(g.CreatedBy, n)
	u.groupBytes.add(g.CreatedBy, n*g.bytes)
}

// transaction counts an open transaction: n is 1 when it is added, -1 when it is removed.
func (u *usage) transaction(t *Transaction, n int) {
	u.transactions.add(t.Owner.Principal, n)
	u.transactionBytes.add(t.Owner.Principal, n*t.bytes())
}

// schedule counts a scheduled record: n is 1 when it is added, -1 when it is removed.
func (u *usage) schedule(s *Scheduled, n int) {
	u.scheduled.add(s.By, n)
	u.scheduledBytes.add(s.By, n*s.Bytes)
}

// newPositions returns in how many of the partitions the group has no cursor yet.
func (m *Machine) newPositions(g *Group, starts []Position) (n int) {
	for _, s := range starts {
		if part := m.parts[s.Partition]; part != nil {
			if _, known := m.peek(g, part); !known {
				n++
			}
		}
	}
	return n
}

// positionRoom checks whether the groups of an identity may have n more cursors.
func (m *Machine) positionRoom(by string, n int) (Result, bool) {
	return m.groupBytesRoom(by, n*positionBytes)
}

// groupBytesRoom checks whether the groups of an identity may use more memory.
func (m *Machine) groupBytesRoom(by string, bytes int) (Result, bool) {
	return m.usage.groupBytes.check(by, bytes, m.limits.GroupBytes, m.limits.PrincipalGroupBytes,
		LimitGroupBytes, "bytes of group state")
}

// recordRoom checks whether a group may keep more about single records, and cursors in new partitions. If so, the room
// is reserved until the entry ends.
func (m *Machine) recordRoom(g *Group, records, positions int) (Result, bool) {
	u := m.usage.uses[g.ID]
	switch n := u.growth + records; {
	case records+positions == 0:
		return Result{}, true
	case records > 0 && u.records+n > m.limits.OneGroupBytes:
		return full(LimitGroupBytes,
			"at most %d bytes for records of group %s that failed, are parked, or were settled out of order; settle "+
				"older ones first", m.limits.OneGroupBytes, g.Name), false
	default:
		if r, ok := m.groupBytesRoom(u.owner, n+positions); !ok || m.trial {
			return r, ok
		}
	}

	if u.growth == 0 {
		m.usage.grown = append(m.usage.grown, u)
	}

	u.growth += records + positions
	return Result{}, true
}
