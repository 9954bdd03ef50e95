package session

import "github.com/waxwing-mq/waxwing/protocol"

// PartitionsPerIdentity limits the partitions in all subscriptions of an identity on a node, about 300 bytes each.
// Subscriptions grow when others create topics, so none ends at the limit: new partitions are left out and reported.
const PartitionsPerIdentity = 500_000

// follow reserves positions in n more partitions, if the limit allows it.
func (a *Account) follow(n int) bool {
	if a.Partitions.Add(int64(n)) <= PartitionsPerIdentity {
		return true
	}
	a.unfollow(n)
	return false
}

func (a *Account) unfollow(n int) { a.Partitions.Add(int64(-n)) }

// assignmentsRoom is how many partitions a SUBSCRIBED can still list.
type assignmentsRoom struct{ count, bytes int }

const (
	assignmentsBytes = 1 << 20
	assignmentBytes  = 45 // besides the name
)

// assignmentRoom is the space in SUBSCRIBED for partitions that the client has no position in.
func (s *subscription) assignmentRoom(m *protocol.Subscribe) *assignmentsRoom {
	r := &assignmentsRoom{s.c.Node.Limits.PartitionsPerSubscription - len(m.Cursors), assignmentsBytes}
	for i := range m.Cursors {
		r.bytes -= assignmentBytes + len(m.Cursors[i].Topic)
	}
	return r
}

func (r *assignmentsRoom) take(key cursorKey) bool {
	r.count--
	r.bytes -= assignmentBytes + len(key.name)
	return r.count >= 0 && r.bytes >= 0
}
