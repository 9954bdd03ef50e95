package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Checker decides whether commands may be applied. One from ForDryRun can change neither the partitions nor what
// identities use, so it can share those with the real machine. That of a Machine can only catch up with its entry.
type Checker struct {
	*GroupView
	parts  topicstate.Live
	limits *apply.Limits

	groupCounts, groupBytes *apply.Shares
	useOf                   func(topic.GroupID) groupUse

	changedCursors map[cursorKey]*Cursor // changed in this entry, not in the view yet

	// catchUp puts changedCursors into the view, for the checks that must see the earlier commands of their entry. In a
	// dry run there are none.
	catchUp func()
}

// Machine applies the commands that change a GroupView.
type Machine struct {
	Checker
	log   *topicstate.Appender // for dead letters
	usage usage
}

// New returns a machine for a view without groups. It appends dead letters through log.
func New(v *GroupView, log *topicstate.Appender, limits *apply.Limits) *Machine {
	m := &Machine{log: log, usage: usage{groups: apply.NewCounter(), groupBytes: apply.NewCounter(),
		uses: map[topic.GroupID]*groupUse{}}}
	m.Checker = Checker{
		GroupView:      v,
		parts:          log.Live,
		limits:         limits,
		groupCounts:    &m.usage.groups.Shares,
		groupBytes:     &m.usage.groupBytes.Shares,
		useOf:          func(id topic.GroupID) groupUse { return *m.usage.uses[id] },
		changedCursors: map[cursorKey]*Cursor{},
		catchUp:        m.flushCursors,
	}
	return m
}

// ForDryRun returns a checker for a copy of the view after the last entry. No entry may be applied while it is in use.
func (k *Checker) ForDryRun(v *GroupView, limits *apply.Limits) *Checker {
	dry := *k
	dry.GroupView = v
	dry.limits = limits
	dry.changedCursors = nil
	dry.catchUp = func() {}
	return &dry
}

// Flush copies the changed cursors into the view, at the end of an entry.
func (m *Machine) Flush() {
	m.flushCursors()
	m.usage.endEntry()
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.groups)
	btree.Freeze(&m.byDeadLetterTopic)
	btree.Freeze(&m.cursors)
	btree.Freeze(&m.deadCursors)
	btree.Freeze(&m.originals)
	btree.Freeze(&m.kafkaGroups)
	btree.Freeze(&m.positions)
	m.attachments.freeze()
}

// SetNextGroupID moves the counter of ids.
func (m *Machine) SetNextGroupID(id topic.GroupID) { m.nextGroup = id }

// BeforeTrim is called before the records of a partition below an offset are deleted.
func (m *Machine) BeforeTrim(part *topicstate.LivePartition, low topic.Offset) {
	m.loseDeadJobs(part, low)
	m.forgetFinished(part, low)
}

// BeforeAlter is called before a topic gets other settings.
func (m *Machine) BeforeAlter(old *topicstate.Topic, next *protocol.TopicSpec) {
	switch {
	case next.Queue && !old.Spec.Queue:
		m.keepFormerDeadJobs(old)
	case old.Spec.Queue && !next.Queue:
		m.forgetSettledLetters(old)
	}
}

// BeforeRemoval drops the offsets, attachments and cursors in a topic that is about to be removed.
func (m *Machine) BeforeRemoval(t *topicstate.Topic) {
	for _, id := range t.Partitions {
		part := m.parts.Find(id)
		m.loseDeadJobs(part, part.Next())
	}

	m.dropCommittedOffsets(t)
	m.FollowTopic(t.Name, false)
	m.forgetTopic(t)
}
