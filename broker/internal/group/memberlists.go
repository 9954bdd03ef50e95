package group

import (
	"container/list"
	"iter"
)

// memberLists let a round of the loop visit only the members that concern it. A group can have thousands of idle
// members, and the loop runs several times for each job.
type memberLists struct {
	byTurn     memberList // all members, longest waiting first
	suspended  memberList // the members that have a suspendedUntil
	uninformed memberList // the members that were not yet told that there are no records
}

// addMemberLocked adds a member, in the place of any other of that name. It gets the last turn.
func (c *coordinator) addMemberLocked(m *member) {
	if old := c.members[m.Name]; old != nil {
		c.removeMemberLocked(old)
	}

	c.members[m.Name] = m
	c.lists.uninformed.pushBack(m)
	c.endTurnLocked(m)
}

func (c *coordinator) removeMemberLocked(m *member) {
	delete(c.members, m.Name)
	c.lists.byTurn.remove(m)
	c.lists.suspended.remove(m)
	c.lists.uninformed.remove(m)
}

// endTurnLocked puts a member behind all others.
func (c *coordinator) endTurnLocked(m *member) {
	c.turns++
	m.turn = c.turns
	c.lists.byTurn.pushBack(m)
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

// first returns the first member, or nil.
func (l *memberList) first() *member { return memberAt(l.order.Front()) }

// after returns the member that follows one of the list, or nil.
func (l *memberList) after(m *member) *member { return memberAt(l.elements[m].Next()) }

// all yields the members in order. The caller may remove the one that it has just got.
func (l *memberList) all() iter.Seq[*member] {
	return func(yield func(*member) bool) {
		for e := l.order.Front(); e != nil; {
			m := memberAt(e)
			e = e.Next()
			if !yield(m) {
				return
			}
		}
	}
}

func memberAt(e *list.Element) *member {
	if e == nil {
		return nil
	}
	return e.Value.(*member)
}
