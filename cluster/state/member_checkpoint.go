package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

func (v *memberView) writeMembers(w *chunkWriter) {
	addAll(w, chunkMembers, btree.All(&v.members), func(m Member) itemFields { return m.item(m.Former != "") })
	addAll(w, chunkStandbys, v.standbys, func(node string) itemFields { return standbyItem(&node) })
}

func (v *memberView) writeKafkaAddresses(w *chunkWriter) {
	addAll(w, chunkKafka, slices.Values(v.kafkaAddresses), func(a SetKafkaAddress) itemFields { return a.fields })
}

func (v *memberView) writeMemories(w *chunkWriter) {
	addAll(w, chunkMemory, slices.Values(v.memories), func(s SetMemory) itemFields { return s.fields })
}

// readTicket reads an item of the chunk of tickets.
func (mm *memberMachine) readTicket(r *restorer, c *codec.Cursor) error {
	if tagOf(*c) == ticketKeyTag {
		return mm.readTicketKey(c)
	}
	return mm.readNodeKey(r, c)
}

func (mm *memberMachine) readTicketsHead(r *restorer, c *codec.Cursor) error {
	n := &r.wantOptional
	number := &mm.ticketNumber
	if read(c, numbers(number, &n.nodeKeys, &n.ticketKeys)) &&
		(*number == 0 && n.nodeKeys == 0 || n.ticketKeys > ticketKeysMax) {
		return checkpointError("a chunk of tickets with %d keys", n.ticketKeys)
	}
	return nil
}

func (mm *memberMachine) readNodeKey(r *restorer, c *codec.Cursor) error {
	var k SetEncryptionKey
	if !read(c, k.item) {
		return nil
	}

	m, exists := mm.Member(k.Node)
	inOrder := k.Node > r.lastKeyNode && len(mm.tickets) == 0 // The keys of nodes come before the ticket keys.
	if !exists || m.Removed || k.Key == (EncryptionKey{}) || !inOrder {
		return checkpointError("a key of node %q, which is not there, or it is out of order", k.Node)
	}

	r.lastKeyNode = k.Node
	m.EncryptionKey = k.Key
	btree.Set(&mm.members, k.Node, m)
	return nil
}

func (mm *memberMachine) readTicketKey(c *codec.Cursor) error {
	var k TicketKey
	if !read(c, k.item) {
		return nil
	}

	// The newest key comes first, so the numbers must fall.
	before := mm.ticketNumber + 1
	if n := len(mm.tickets); n > 0 {
		before = mm.tickets[n-1].Number
	}
	if k.Number == 0 || k.Number >= before || len(k.Copies) == 0 {
		return checkpointError("ticket key %d with %d copies before number %d", k.Number, len(k.Copies), before)
	}

	mm.tickets = append(mm.tickets, k)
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
func (v *memberView) writeTickets(w *chunkWriter) {
	members := v.membersWithKeys()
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
func (v *memberView) membersWithKeys() []Member {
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

func (mm *memberMachine) readMember(_ *restorer, c *codec.Cursor) error {
	var m Member
	peek := *c
	hasFormer := peek.Array(codec.FieldsMax) > memberItemFields
	if read(c, m.item(hasFormer)) && (m.Node == "" || !btree.Append(&mm.members, m.Node, m)) {
		return checkpointError("node %q is out of order", m.Node)
	}
	return nil
}

func standbyItem(node *string) itemFields {
	return func(f *codec.Fields) { codec.Str(f, node, nodeBytesMax) }
}

func (mm *memberMachine) readStandby(r *restorer, c *codec.Cursor) error {
	var node string
	if !read(c, standbyItem(&node)) {
		return nil
	}

	m, exists := mm.Member(node)
	if !exists || m.Removed || node <= r.lastStandby {
		return checkpointError("the standby %q is no member, or out of order", node)
	}

	r.lastStandby = node
	m.Standby = true
	btree.Set(&mm.members, node, m)
	return nil
}

func (mm *memberMachine) readKafkaAddress(_ *restorer, c *codec.Cursor) error {
	var a SetKafkaAddress
	if !read(c, a.fields) {
		return nil
	}

	if a.Node == "" || mm.kafkaIndex(a.Node) >= 0 || len(mm.kafkaAddresses) >= membersMax {
		return checkpointError("the Kafka address of node %q has no node, appears twice or is one too many", a.Node)
	}

	mm.kafkaAddresses = append(mm.kafkaAddresses, a)
	return nil
}

func (mm *memberMachine) readMemory(_ *restorer, c *codec.Cursor) error {
	var s SetMemory
	if !read(c, s.fields) {
		return nil
	}

	if s.Node == "" || s.Bytes == 0 || mm.Memory(s.Node) > 0 || len(mm.memories) >= membersMax {
		return checkpointError("the memory of node %q has no node or size, appears twice or is one too many", s.Node)
	}

	mm.memories = append(mm.memories, s)
	return nil
}
