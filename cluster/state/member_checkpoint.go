package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// readTicket reads an item of the chunk of tickets.
func (r *restorer) readTicket(c *codec.Cursor) error {
	if tagOf(*c) == ticketKeyTag {
		return r.readTicketKey(c)
	}
	return r.readNodeKey(c)
}

func (r *restorer) readTicketsHead(c *codec.Cursor) error {
	n := &r.wantOptional
	number := &r.m.next.ticketNumber
	if read(c, numbers(number, &n.nodeKeys, &n.ticketKeys)) &&
		(*number == 0 && n.nodeKeys == 0 || n.ticketKeys > ticketKeysMax) {
		return checkpointError("a chunk of tickets with %d keys", n.ticketKeys)
	}
	return nil
}

func (r *restorer) readNodeKey(c *codec.Cursor) error {
	var k SetEncryptionKey
	if !read(c, k.item) {
		return nil
	}

	v := &r.m.next
	m, exists := v.Member(k.Node)
	inOrder := k.Node > r.lastKeyNode && len(v.tickets) == 0 // The keys of nodes come before the ticket keys.
	if !exists || m.Removed || k.Key == (EncryptionKey{}) || !inOrder {
		return checkpointError("a key of node %q, which is not there, or it is out of order", k.Node)
	}

	r.lastKeyNode = k.Node
	m.EncryptionKey = k.Key
	btree.Set(&v.members, k.Node, m)
	return nil
}

func (r *restorer) readTicketKey(c *codec.Cursor) error {
	var k TicketKey
	if !read(c, k.item) {
		return nil
	}

	// The newest key comes first, so the numbers must fall.
	before := r.m.next.ticketNumber + 1
	if n := len(r.m.next.tickets); n > 0 {
		before = r.m.next.tickets[n-1].Number
	}
	if k.Number == 0 || k.Number >= before || len(k.Copies) == 0 {
		return checkpointError("ticket key %d with %d copies before number %d", k.Number, len(k.Copies), before)
	}

	r.m.next.tickets = append(r.m.next.tickets, k)
	return nil
}
