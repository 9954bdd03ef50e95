package group

import (
	"container/list"
	"iter"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// memberLists let a round of the loop visit only the members that concern it. A group can have thousands of idle
// or busy members, and the loop runs several times for each job.
type memberLists struct {
	// open has the members that may have room for records, by their turn. A search removes those that it finds full, so
	// whatever can give a member room must call reopenLocked. Time alone never does.
	open btree.Tree[uint64, *member]

	suspended memberList // the members that have a suspendedUntil

	// uninformed has the members with isUninformed that may be idle. As with open, those that are busy leave it until
	// reopenLocked is called.
	uninformed memberList
}

// addMemberLocked adds a member, in the place of any other of that name. It gets the last turn.
func (c *coordinator) addMemberLocked(m *member) {
	if old := c.members[m.Name]; old != nil {
		c.removeMemberLocked(old)
	}

	c.members[m.Name] = m
	m.isUninformed = true
	c.endTurnLocked(m)
}

func (c *coordinator) removeMemberLocked(m *member) {
	delete(c.members, m.Name)
	c.removeOpenLocked(m)
	c.lists.suspended.remove(m)
	c.lists.uninformed.remove(m)
}

// endTurnLocked puts a member behind all others.
func (c *coordinator) endTurnLocked(m *member) {
	c.removeOpenLocked(m)
	c.turns++
	m.turn = c.turns
	c.reopenLocked(m.Name)
}

// reopenLocked lets searches visit a member again, if it is still in the group. It keeps its turn.
func (c *coordinator) reopenLocked(name lease.Member) {
	m := c.members[name]
	if m == nil {
		return
	}

	if !m.isOpen {
		m.isOpen = true
		btree.Set(&c.lists.open, m.turn, m)
	}
	if m.isUninformed {
		c.lists.uninformed.pushBack(m)
	}
}

func (c *coordinator) removeOpenLocked(m *member) {
	if m.isOpen {
		m.isOpen = false
		btree.Delete(&c.lists.open, m.turn)
	}
}

// memberList is an ordered set of members. Its zero value is empty.
type memberList struct {
	order    list.List
	elements map[*member]*list.Element
}

// pushBack adds a member at the end, or moves it there.
func (l *memberList) pushBack(m *member) {
	if e := l.elements[m]; e != nil {
		l.order.MoveToBack(e)
		return
	}

	if l.elements == nil {
		l.elements = map[*member]*list.Element{}
	}
	l.elements[m] = l.order.PushBack(m)
}

// remove removes a member, if the list has it.
func (l *memberList) remove(m *member) {
	if e := l.elements[m]; e != nil {
		l.order.Remove(e)
		delete(l.elements, m)
	}
}

// all yields the members in order. The caller may remove the one that it has just got.
func (l *memberList) all() iter.Seq[*member] {
	return func(yield func(*member) bool) {
		for e := l.order.Front(); e != nil; {
			m := e.Value.(*member)
			e = e.Next()
			if !yield(m) {
				return
			}
		}
	}
}
