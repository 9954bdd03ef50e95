package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// usage counts, for each identity, the state that clients can make grow. Producers and idempotency keys have their own
// counts. All counts can be derived from the state, so checkpoints do not store them.
//
// This table shows who can make the fields of View and Machine grow, and what limits them:
//
//	topics, parts                 creators of topics, and publishers under auto_create: Limits.Topics, Partitions
//	groups                        managers of groups: Limits.Groups
//	cursors                       members of groups: Limits.GroupBytes, PrincipalGroupBytes, OneGroupBytes, GroupParked
//	kafkaGroups                   consumers: the limits of groups and of cursors
//	attachments                   managers and members of groups: Limits.GroupBytes
//	finished jobs                 managers and members of groups: Limits.GroupBytes, for the creator of the queue
//	imports                       importers: ImportsMax unfinished ones, and one finished one for each topic
//	positions                     importers: Limits.GroupBytes, PrincipalGroupBytes
//	scheduled, due                publishers of delayed records: Limits.Scheduled, ScheduledBytes
//	credentials                   at most one for each scheduled record: Limits.Scheduled
//	transactions, their ranges    transactional producers: Limits.Transactions, TransactionalIDs, TransactionBytes
//	producers                     publishers: Limits.Producers, Windows, Batches; enforced by eviction
//	keys                          publishers: Limits.IdempotentBatches
//	tokens, renewals, origins     creators and users of tokens: Limits.Tokens, RenewalChains
//	policy, revocations           only administrators: Limits.PolicyBytes, Revocations
//	readmissions                  only administrators: readmissionsMax
//	members, tickets              only nodes and administrators: membersMax, ticketKeysMax
//	kafkaAddresses, memories      only nodes: membersMax
//	dirty, changedCursors         one entry, whose size is limited
//
// Clients cannot make the other fields grow at will.
type usage struct {
	topics, partitions, groups, groupBytes, scheduled, scheduledBytes *shares
	transactions, transactionBytes                                    *shares

	idleIDs idleIDs
	uses    map[GroupID]*groupUse
	grown   []*groupUse // the groups for which the current entry has reserved memory
}

// groupUse is what one group uses of the limits.
type groupUse struct {
	owner   string
	cursors map[topic.PartitionID]struct{} // the partitions in which the group has a cursor in the view

	records int // the sum of Cursor.recordBytes over the group's cursors in the view
	growth  int // the bytes that the current entry has reserved on top of that
}

func newUsage() usage {
	return usage{topics: newShares(), partitions: newShares(), groups: newShares(), groupBytes: newShares(),
		scheduled: newShares(), scheduledBytes: newShares(), transactions: newShares(), transactionBytes: newShares(),
		idleIDs: idleIDs{newShares(), map[string][]*transactionalID{}}, uses: map[GroupID]*groupUse{}}
}

func (u *usage) addGroup(g *Group) {
	u.groups.add(g.CreatedBy, 1)
	u.uses[g.ID] = &groupUse{owner: g.CreatedBy, cursors: map[topic.PartitionID]struct{}{}}
}

func (u *usage) dropGroup(g *Group) {
	u.groups.add(g.CreatedBy, -1)
	delete(u.uses, g.ID)
}

// replaceCursor counts a cursor in place of the old one; old is nil if there was none.
func (u *usage) replaceCursor(key cursorKey, old, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.recordBytes()
	if old != nil {
		bytes -= old.recordBytes()
	} else {
		use.cursors[key.partition] = struct{}{}
		u.groupBytes.add(use.owner, positionBytes)
	}
	use.records += bytes
	u.groupBytes.add(use.owner, bytes)
}

// dropCursor stops counting a cursor.
func (u *usage) dropCursor(key cursorKey, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.recordBytes()
	delete(use.cursors, key.partition)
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

// rebuild counts everything in a restored state. It must arrive at the counts of a replica that has applied every
// entry, or the two would refuse different commands. Aborted ranges are counted while they are read.
func (u *usage) rebuild(v *View) {
	v.StoredTopics(func(t *Topic) bool {
		u.topics.add(t.CreatedBy, 1)
		u.partitions.add(t.CreatedBy, len(t.Partitions))
		return true
	})

	for g := range v.Groups("") {
		u.addGroup(g)
	}

	for g := range v.KafkaGroups("") {
		u.countKafkaGroup(g, 1)
	}

	for a := range btree.All(&v.attachments.byQueue) {
		creator, _ := v.GroupCreator(a.Group)
		u.groupBytes.add(creator, a.bytes())
	}

	for history := range btree.All(&v.attachments.histories) {
		creator, _ := v.GroupCreator(history.group)
		u.groupBytes.add(creator, history.bytes())
	}

	for finished := range btree.All(&v.attachments.finished) {
		p, _ := v.Partition(finished.partition)
		u.groupBytes.add(v.TopicByIncarnation(p.Incarnation).CreatedBy, finished.bytes())
	}

	for chunk := range btree.All(&v.positions) {
		u.groupBytes.add(chunk.By, chunk.bytes())
	}

	// Cursors come after the groups, because they are charged to the group's entry in uses.
	for key, c := range btree.Entries(&v.cursors, "") {
		u.replaceCursor(readCursorKey(key), nil, c)
	}

	for s := range v.Schedule(0) {
		u.countScheduled(s, 1)
	}

	// In the order of age, each idle id is appended to its list, and none has to move.
	for _, id := range slices.SortedFunc(btree.All(&v.transactions), (*transactionalID).compareAge) {
		if id.phase == TransactionOpen {
			u.countTransaction(v.expand(id), 1)
		} else {
			u.idleIDs.add(id)
		}
	}
}

// countKafkaGroup counts a Kafka group: n is 1 when it is added, -1 when it is removed.
func (u *usage) countKafkaGroup(g *KafkaGroup, n int) {
	u.groups.add(g.CreatedBy, n)
	u.groupBytes.add(g.CreatedBy, n*g.bytes)
}

// countTransaction counts an open transaction: n is 1 when it is added, -1 when it is removed.
func (u *usage) countTransaction(t *Transaction, n int) {
	u.transactions.add(t.Owner.Principal, n)
	u.transactionBytes.add(t.Owner.Principal, n*t.bytes())
}

// countScheduled counts a scheduled record: n is 1 when it is added, -1 when it is removed.
func (u *usage) countScheduled(s *Scheduled, n int) {
	u.scheduled.add(s.By, n)
	u.scheduledBytes.add(s.By, n*s.Bytes)
}

// checkGroupBytes checks whether the groups of an identity may use more memory.
func (m *Machine) checkGroupBytes(by string, bytes int) (Result, bool) {
	return m.usage.groupBytes.check(by, bytes, m.limits.GroupBytes, m.limits.PrincipalGroupBytes,
		LimitGroupBytes, "bytes of group state")
}

// checkGroupShare checks whether a group that holds some bytes may take more from the share of its creator.
//
// An admin often creates the groups of all teams. So a group may hold only as much as stays free in that share: a full
// group has half of it, and smaller ones can always grow. A very small group is never refused.
func (m *Machine) checkGroupShare(limits *Limits, name topic.Name, creator string, held, growth int) (Result, bool) {
	if !m.next.Has(feature.GroupShares) || growth <= 0 {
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
