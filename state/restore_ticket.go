package state

import (
	"github.com/waxwing-mq/waxwing/protocol/codec"
)

// restoredTickets counts what is still missing of the tickets.
type restoredTickets struct {
	nodeKeys, keys uint64
	lastNode       string
}

// ticket reads an item of the chunk of tickets.
func (r *restorer) ticket(c *codec.Cursor) error {
	if r.tickets == nil {
		return r.ticketsHead(c)
	}
	if tagOf(*c) == ticketKeyTag {
		return r.ticketKey(c)
	}
	return r.nodeKey(c)
}

func (r *restorer) ticketsHead(c *codec.Cursor) error {
	t, number := &restoredTickets{}, &r.m.next.ticketNumber
	r.tickets = t
	if read(c, numbers(number, &t.nodeKeys, &t.keys)) && (*number == 0 && t.nodeKeys == 0 || t.keys > ticketKeysMax) {
		return checkpointError("a chunk of tickets with %d keys", t.keys)
	}
	return nil
}

func (r *restorer) nodeKey(c *codec.Cursor) error {
	var k SetEncryptionKey
	if !read(c, k.item) {
		return nil
	}
	node, key := k.Node, k.Key
	m, there := r.members.Get([]byte(node))
	if !there || m.Removed || key == (EncryptionKey{}) || node <= r.tickets.lastNode || r.tickets.nodeKeys == 0 ||
		len(r.m.next.tickets) > 0 {
		return checkpointError("a key of node %q, which is not there, or it is out of order", node)
	}
	r.tickets.lastNode = node
	r.tickets.nodeKeys--
	m.EncryptionKey = key
	r.members.Insert([]byte(node), m)
	return nil
}

func (r *restorer) ticketKey(c *codec.Cursor) error {
	var k TicketKey
	if !read(c, k.item) {
		return nil
	}
	before := r.m.next.ticketNumber + 1
	if n := len(r.m.next.tickets); n > 0 {
		before = r.m.next.tickets[n-1].Number
	}
	if k.Number == 0 || k.Number >= before || len(k.Copies) == 0 || r.tickets.nodeKeys > 0 || r.tickets.keys == 0 {
		return checkpointError("ticket key %d with %d copies before number %d", k.Number, len(k.Copies), before)
	}
	r.tickets.keys--
	r.m.next.tickets = append(r.m.next.tickets, k)
	return nil
}

// end reports missing items.
func (t *restoredTickets) end() error {
	if t != nil && (t.nodeKeys > 0 || t.keys > 0) {
		return checkpointError("%d keys of nodes and %d ticket keys are missing", t.nodeKeys, t.keys)
	}
	return nil
}
