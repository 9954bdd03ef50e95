package state

import (
	"slices"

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

// Tags of the items that follow the header in the chunk of tickets.
const (
	encryptionKeyTag = 0
	ticketKeyTag     = 1
)

func (c *SetEncryptionKey) item(f *codec.Fields) {
	tag(f, encryptionKeyTag)
	c.fields(f)
}

func (k *TicketKey) item(f *codec.Fields) {
	tag(f, ticketKeyTag)
	codec.Uint(f, &k.Number)
	codec.UintMax(f, &k.AtMs, timeMsMax)
	codec.Packed(f, &k.Copies, TicketCopiesMax, (*TicketCopy).fields)
}

// writeTickets writes the public keys of the nodes and the ticket keys. It writes no chunk if it would be empty.
func (c *Checkpoint) writeTickets(w *chunkWriter) {
	v, members := c.view, c.view.membersWithKeys()
	if v.ticketNumber == 0 && len(members) == 0 {
		return
	}

	w.begin(chunkTickets)
	w.put(numbers(&v.ticketNumber, new(uint64(len(members))), new(uint64(len(v.tickets)))))
	for _, m := range members {
		w.put((&SetEncryptionKey{m.Node, m.EncryptionKey}).item)
	}

	for i := range v.tickets {
		w.put(v.tickets[i].item)
	}
}

// membersWithKeys returns the nodes that have an encryption key.
func (v *View) membersWithKeys() []Member {
	return slices.DeleteFunc(v.Members(), func(m Member) bool { return m.EncryptionKey == EncryptionKey{} })
}

// memberItemFields is the number of fields of a node without former disks.
const memberItemFields = 7

func (m *Member) item(hasFormer bool) itemFields {
	return func(f *codec.Fields) {
		m.fields(f)
		codec.UintMax(f, &m.AtMs, timeMsMax)
		f.Bool(&m.Removed)
		if hasFormer {
			codec.Str(f, &m.Former, formerMax*(nodeBytesMax+1))
			f.Require(m.Former != "", codec.ErrRange)
		}
	}
}

func (r *restorer) readMember(c *codec.Cursor) error {
	var m Member
	peek := *c
	hasFormer := peek.Array(codec.FieldsMax) > memberItemFields
	if read(c, m.item(hasFormer)) && (m.Node == "" || !btree.Append(&r.m.next.members, m.Node, m)) {
		return checkpointError("node %q is out of order", m.Node)
	}
	return nil
}

func standbyItem(node *string) itemFields {
	return func(f *codec.Fields) { codec.Str(f, node, nodeBytesMax) }
}

func (r *restorer) readStandby(c *codec.Cursor) error {
	var node string
	if !read(c, standbyItem(&node)) {
		return nil
	}

	m, exists := r.m.next.Member(node)
	if !exists || m.Removed || node <= r.lastStandby {
		return checkpointError("the standby %q is no member, or out of order", node)
	}

	r.lastStandby = node
	m.Standby = true
	btree.Set(&r.m.next.members, node, m)
	return nil
}

func (r *restorer) readKafkaAddress(c *codec.Cursor) error {
	var a SetKafkaAddress
	if !read(c, a.fields) {
		return nil
	}

	v := &r.m.next
	if a.Node == "" || v.kafkaIndex(a.Node) >= 0 || len(v.kafkaAddresses) >= membersMax {
		return checkpointError("the Kafka address of node %q has no node, appears twice or is one too many", a.Node)
	}

	v.kafkaAddresses = append(v.kafkaAddresses, a)
	return nil
}

func (r *restorer) readMemory(c *codec.Cursor) error {
	var s SetMemory
	if !read(c, s.fields) {
		return nil
	}

	v := &r.m.next
	if s.Node == "" || s.Bytes == 0 || v.Memory(s.Node) > 0 || len(v.memories) >= membersMax {
		return checkpointError("the memory of node %q has no node or size, appears twice or is one too many", s.Node)
	}

	v.memories = append(v.memories, s)
	return nil
}
