package state

import (
	"fmt"
	"slices"
	"time"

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

func (c *TicketCopy) fields(f *codec.Fields) {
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

func (c *SetEncryptionKey) fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	f.Fixed(c.Key[:])
}

// SetTicketKey adds a ticket key. It is a conflict unless Number is View.TicketNumber+1 and every copy is encrypted
// with the current key of its node. Keys older than TicketKeyTTL are deleted.
type SetTicketKey struct {
	Number uint64
	Copies []TicketCopy
}

func (c *SetTicketKey) fields(f *codec.Fields) {
	codec.Uint(f, &c.Number)
	codec.Packed(f, &c.Copies, TicketCopiesMax, (*TicketCopy).fields)
}

func (mm *memberMachine) onSetEncryptionKey(c *SetEncryptionKey, e *Effects) Result {
	old, exists := btree.Get(&mm.members, c.Node)
	switch {
	case !exists:
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("node %q is not known", c.Node)}
	case old.Removed:
		return Result{Status: StatusConflict, Text: fmt.Sprintf("node %s was removed", c.Node)}
	case c.Key == EncryptionKey{}:
		return Result{Status: StatusInvalid, Text: "the key is zero"}
	case old.EncryptionKey == c.Key:
		return Result{Status: StatusOK}
	}

	old.EncryptionKey = c.Key
	mm.putMember(old, e)
	return Result{Status: StatusOK}
}

// onSetTicketKey makes a key the newest ticket key.
func (mm *memberMachine) onSetTicketKey(c *SetTicketKey, e *Effects) Result {
	var r Result
	switch {
	case c.Number != mm.ticketNumber+1:
		// Another key came first, or dropTickets has raised the number since the leader prepared this one.
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("the last ticket key has number %d", mm.ticketNumber)
		return r
	case len(c.Copies) == 0:
		r.Status = StatusInvalid
		r.Text = "nobody can open the ticket key"
		return r
	}

	// A node may have been removed, or have changed its key, since the leader encrypted the copies.
	for i := range c.Copies {
		encrypted := &c.Copies[i]
		member, _ := btree.Get(&mm.members, encrypted.Node)
		hasKey := !member.Removed && member.EncryptionKey != (EncryptionKey{})
		if !hasKey || member.EncryptionKey != encrypted.To {
			r.Status = StatusConflict
			r.Text = fmt.Sprintf("node %q has no such key", encrypted.Node)
			return r
		}
	}

	// Recent keys stay, so that the tickets made with them still work. The list is new, because views share the old one.
	keys := []TicketKey{{Number: c.Number, AtMs: mm.m.next.timeMs, Copies: c.Copies}}
	for _, k := range mm.tickets {
		if len(keys) < ticketKeysMax && mm.m.next.timeMs-k.AtMs < TicketKeyTTL.Milliseconds() {
			keys = append(keys, k)
		}
	}

	mm.ticketNumber = c.Number
	mm.tickets = keys
	e.Change |= ChangedTickets
	return r
}

// dropTickets deletes all ticket keys. It also raises the number, so that a key which a leader is proposing is refused.
func (mm *memberMachine) dropTickets(e *Effects) {
	if mm.ticketNumber == 0 {
		return
	}
	mm.ticketNumber++
	mm.tickets = nil
	e.Change |= ChangedTickets
}

// TicketNumber is the number of the last ticket key, or 0 if there never was one. Removing a node raises it, too.
func (v *memberView) TicketNumber() uint64 { return v.ticketNumber }

// TicketKeys are the valid ticket keys, the newest first. The result is read-only.
func (v *memberView) TicketKeys() []TicketKey { return v.tickets }
