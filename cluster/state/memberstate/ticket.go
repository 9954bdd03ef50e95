package memberstate

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// A ticket key is enough to forge TLS sessions. So the state holds ticket keys only in encrypted form: one copy for
// each node, which that node alone can decrypt. Package identity encrypts and decrypts; here they are opaque bytes.

// TicketKeyTTL is the log time after which a ticket key is gone.
const TicketKeyTTL = 24 * time.Hour

// Limits of ticket keys.
const (
	TicketCopiesMax    = 64 // nodes that get a copy
	ticketKeysMax      = 4
	ciphertextBytesMax = 256
)

// EncryptionKey is the public key of a node (P-256), with which secrets for it are encrypted. Zero means that the node
// has none.
type EncryptionKey [32]byte

// TicketKey encrypts the session tickets of the client port.
type TicketKey struct {
	Number uint64 // from 1; never used again
	AtMs   int64  // log time of its entry, unix ms
	Copies []TicketCopy
}

// TicketCopy is a ticket key, encrypted for one node.
type TicketCopy struct {
	Node       string
	To         EncryptionKey // the public key that the copy was encrypted with
	Ciphertext []byte        // read-only
}

func (c *TicketCopy) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	f.Fixed(c.To[:])
	f.Bin(&c.Ciphertext, ciphertextBytesMax)
}

// Copy returns the copy for a node.
func (k *TicketKey) Copy(node string) (TicketCopy, bool) {
	i := slices.IndexFunc(k.Copies, func(c TicketCopy) bool { return c.Node == node })
	if i < 0 {
		return TicketCopy{}, false
	}
	return k.Copies[i], true
}

// SetEncryptionKey sets the public key of a node. Repeating it changes nothing.
type SetEncryptionKey struct {
	Node string
	Key  EncryptionKey
}

func (c *SetEncryptionKey) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	f.Fixed(c.Key[:])
}

// SetTicketKey adds a ticket key. It is a conflict unless Number is View.TicketNumber+1 and every copy is encrypted
// with the current key of its node. Keys older than TicketKeyTTL are deleted.
type SetTicketKey struct {
	Number uint64
	Copies []TicketCopy
}

func (c *SetTicketKey) Fields(f *codec.Fields) {
	codec.Uint(f, &c.Number)
	codec.Packed(f, &c.Copies, TicketCopiesMax, (*TicketCopy).Fields)
}

// SetEncryptionKey applies the command.
func (m *Machine) SetEncryptionKey(c *SetEncryptionKey, e *apply.Effects) apply.Result {
	old, exists := btree.Get(&m.members, c.Node)
	switch {
	case !exists:
		return apply.Result{Status: apply.StatusNotFound, Text: fmt.Sprintf("node %q is not known", c.Node)}
	case old.Removed:
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("node %s was removed", c.Node)}
	case c.Key == EncryptionKey{}:
		return apply.Result{Status: apply.StatusInvalid, Text: "the key is zero"}
	case old.EncryptionKey == c.Key:
		return apply.Result{Status: apply.StatusOK}
	}

	old.EncryptionKey = c.Key
	m.putMember(old, e)
	return apply.Result{Status: apply.StatusOK}
}

// SetTicketKey makes a key the newest ticket key.
func (m *Machine) SetTicketKey(c *SetTicketKey, e *apply.Effects) apply.Result {
	var r apply.Result
	switch {
	case c.Number != m.ticketNumber+1:
		// Another key came first, or dropTickets has raised the number since the leader prepared this one.
		r.Status = apply.StatusConflict
		r.Text = fmt.Sprintf("the last ticket key has number %d", m.ticketNumber)
		return r
	case len(c.Copies) == 0:
		r.Status = apply.StatusInvalid
		r.Text = "nobody can open the ticket key"
		return r
	}

	// A node may have been removed, or have changed its key, since the leader encrypted the copies.
	for i := range c.Copies {
		encrypted := &c.Copies[i]
		member, _ := btree.Get(&m.members, encrypted.Node)
		hasKey := !member.Removed && member.EncryptionKey != (EncryptionKey{})
		if !hasKey || member.EncryptionKey != encrypted.To {
			r.Status = apply.StatusConflict
			r.Text = fmt.Sprintf("node %q has no such key", encrypted.Node)
			return r
		}
	}

	// Recent keys stay, so that the tickets made with them still work. The list is new, because views share the old one.
	keys := []TicketKey{{Number: c.Number, AtMs: m.now.TimeMs(), Copies: c.Copies}}
	for _, k := range m.tickets {
		if len(keys) < ticketKeysMax && m.now.TimeMs()-k.AtMs < TicketKeyTTL.Milliseconds() {
			keys = append(keys, k)
		}
	}

	m.ticketNumber = c.Number
	m.tickets = keys
	e.Change |= apply.ChangedTickets
	return r
}

// dropTickets deletes all ticket keys. It also raises the number, so that a key which a leader is proposing is refused.
func (m *Machine) dropTickets(e *apply.Effects) {
	if m.ticketNumber == 0 {
		return
	}
	m.ticketNumber++
	m.tickets = nil
	e.Change |= apply.ChangedTickets
}

// TicketNumber is the number of the last ticket key, or 0 if there never was one. Removing a node raises it, too.
func (v *MemberView) TicketNumber() uint64 { return v.ticketNumber }

// TicketKeys are the valid ticket keys, the newest first. The result is read-only.
func (v *MemberView) TicketKeys() []TicketKey { return v.tickets }
