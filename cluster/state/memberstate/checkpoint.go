package memberstate

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// WriteMembers writes the chunks of members and standbys.
func (v *MemberView) WriteMembers(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Members, btree.All(&v.members),
		func(m Member) checkpoint.Item { return m.item(m.Former != "") })
	checkpoint.AddAll(w, checkpoint.Standbys, v.standbys, func(node string) checkpoint.Item { return standbyItem(&node) })
}

// WriteKafkaAddresses writes the chunks of Kafka's addresses.
func (v *MemberView) WriteKafkaAddresses(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Kafka, slices.Values(v.kafkaAddresses),
		func(a SetKafkaAddress) checkpoint.Item { return a.Fields })
}

// WriteMemories writes the chunks of memory.
func (v *MemberView) WriteMemories(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Memory, slices.Values(v.memories),
		func(s SetMemory) checkpoint.Item { return s.Fields })
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	*MemberView

	nodeKeys, ticketKeys     uint64 // as the first item of the tickets has announced
	lastKeyNode, lastStandby string
}

// NewReader returns a reader for m.
func (m *Machine) NewReader() *Reader { return &Reader{MemberView: m.MemberView} }

// Finish checks the numbers of items. The head has announced that of the nodes.
func (r *Reader) Finish(nodes uint64) error {
	return cmp.Or(
		checkpoint.CheckCount("nodes", btree.Len(&r.members), nodes),
		checkpoint.CheckCount("keys of nodes", len(r.membersWithKeys()), r.nodeKeys),
		checkpoint.CheckCount("ticket keys", len(r.tickets), r.ticketKeys))
}

// ReadTicket reads an item of the chunk of tickets.
func (r *Reader) ReadTicket(c *codec.Cursor) error {
	if checkpoint.TagOf(*c) == ticketKeyTag {
		return r.readTicketKey(c)
	}
	return r.readNodeKey(c)
}

// ReadTicketsHead reads the first item of the chunk of tickets.
func (r *Reader) ReadTicketsHead(c *codec.Cursor) error {
	number := &r.ticketNumber
	if checkpoint.Read(c, checkpoint.Numbers(number, &r.nodeKeys, &r.ticketKeys)) &&
		(*number == 0 && r.nodeKeys == 0 || r.ticketKeys > ticketKeysMax) {
		return checkpoint.Errorf("a chunk of tickets with %d keys", r.ticketKeys)
	}
	return nil
}

func (r *Reader) readNodeKey(c *codec.Cursor) error {
	var k SetEncryptionKey
	if !checkpoint.Read(c, k.item) {
		return nil
	}

	m, exists := r.Member(k.Node)
	inOrder := k.Node > r.lastKeyNode && len(r.tickets) == 0 // The keys of nodes come before the ticket keys.
	if !exists || m.Removed || k.Key == (EncryptionKey{}) || !inOrder {
		return checkpoint.Errorf("a key of node %q, which is not there, or it is out of order", k.Node)
	}

	r.lastKeyNode = k.Node
	m.EncryptionKey = k.Key
	btree.Set(&r.members, k.Node, m)
	return nil
}

func (r *Reader) readTicketKey(c *codec.Cursor) error {
	var k TicketKey
	if !checkpoint.Read(c, k.item) {
		return nil
	}

	// The newest key comes first, so the numbers must fall.
	before := r.ticketNumber + 1
	if n := len(r.tickets); n > 0 {
		before = r.tickets[n-1].Number
	}
	if k.Number == 0 || k.Number >= before || len(k.Copies) == 0 {
		return checkpoint.Errorf("ticket key %d with %d copies before number %d", k.Number, len(k.Copies), before)
	}

	r.tickets = append(r.tickets, k)
	return nil
}

// Tags of the items that follow the header in the chunk of tickets.
const (
	encryptionKeyTag = 0
	ticketKeyTag     = 1
)

func (c *SetEncryptionKey) item(f *codec.Fields) {
	checkpoint.Tag(f, encryptionKeyTag)
	c.Fields(f)
}

func (k *TicketKey) item(f *codec.Fields) {
	checkpoint.Tag(f, ticketKeyTag)
	codec.Uint(f, &k.Number)
	codec.UintMax(f, &k.AtMs, field.TimeMsMax)
	codec.Packed(f, &k.Copies, TicketCopiesMax, (*TicketCopy).Fields)
}

// WriteTickets writes the public keys of the nodes and the ticket keys. It writes no chunk if it would be empty.
func (v *MemberView) WriteTickets(w *checkpoint.Writer) {
	members := v.membersWithKeys()
	if v.ticketNumber == 0 && len(members) == 0 {
		return
	}

	w.Begin(checkpoint.Tickets)
	w.Put(checkpoint.Numbers(&v.ticketNumber, new(uint64(len(members))), new(uint64(len(v.tickets)))))
	for _, m := range members {
		w.Put((&SetEncryptionKey{m.Node, m.EncryptionKey}).item)
	}

	for i := range v.tickets {
		w.Put(v.tickets[i].item)
	}
}

// membersWithKeys returns the nodes that have an encryption key.
func (v *MemberView) membersWithKeys() []Member {
	return slices.DeleteFunc(v.Members(), func(m Member) bool { return m.EncryptionKey == EncryptionKey{} })
}

// memberItemFields is the number of fields of a node without former disks.
const memberItemFields = 7

func (m *Member) item(hasFormer bool) checkpoint.Item {
	return func(f *codec.Fields) {
		m.Fields(f)
		codec.UintMax(f, &m.AtMs, field.TimeMsMax)
		f.Bool(&m.Removed)
		if hasFormer {
			codec.Str(f, &m.Former, formerMax*(nodeBytesMax+1))
			f.Require(m.Former != "", codec.ErrRange)
		}
	}
}

// ReadMember reads an item of the chunk of members.
func (r *Reader) ReadMember(c *codec.Cursor) error {
	var m Member
	peek := *c
	hasFormer := peek.Array(codec.FieldsMax) > memberItemFields
	if checkpoint.Read(c, m.item(hasFormer)) && (m.Node == "" || !btree.Append(&r.members, m.Node, m)) {
		return checkpoint.Errorf("node %q is out of order", m.Node)
	}
	return nil
}

func standbyItem(node *string) checkpoint.Item {
	return func(f *codec.Fields) { codec.Str(f, node, nodeBytesMax) }
}

// ReadStandby reads an item of the chunk of standbys.
func (r *Reader) ReadStandby(c *codec.Cursor) error {
	var node string
	if !checkpoint.Read(c, standbyItem(&node)) {
		return nil
	}

	m, exists := r.Member(node)
	if !exists || m.Removed || node <= r.lastStandby {
		return checkpoint.Errorf("the standby %q is no member, or out of order", node)
	}

	r.lastStandby = node
	m.Standby = true
	btree.Set(&r.members, node, m)
	return nil
}

// ReadKafkaAddress reads an item of the chunk of Kafka's addresses.
func (r *Reader) ReadKafkaAddress(c *codec.Cursor) error {
	var a SetKafkaAddress
	if !checkpoint.Read(c, a.Fields) {
		return nil
	}

	if a.Node == "" || r.kafkaIndex(a.Node) >= 0 || len(r.kafkaAddresses) >= MembersMax {
		return checkpoint.Errorf("the Kafka address of node %q has no node, appears twice or is one too many", a.Node)
	}

	r.kafkaAddresses = append(r.kafkaAddresses, a)
	return nil
}

// ReadMemory reads an item of the chunk of memory.
func (r *Reader) ReadMemory(c *codec.Cursor) error {
	var s SetMemory
	if !checkpoint.Read(c, s.Fields) {
		return nil
	}

	if s.Node == "" || s.Bytes == 0 || r.Memory(s.Node) > 0 || len(r.memories) >= MembersMax {
		return checkpoint.Errorf("the memory of node %q has no node or size, appears twice or is one too many", s.Node)
	}

	r.memories = append(r.memories, s)
	return nil
}
