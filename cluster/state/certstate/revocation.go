package certstate

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Revocation is one entry of the revocation list. Kind, Issuer and Value name it.
type Revocation struct {
	Kind   protocol.RevocationKind
	Value  string
	Issuer string
	Reason string
	By     string // principal that added it
	AtMs   int64  // unix ms by the clock of the node that got the request, so that it matches the audit log
}

// RevocationList is the revocation list at one moment. It does not keep the rest of its view in memory. The zero value
// is empty.
type RevocationList struct {
	entries btree.Tree[string, Revocation]
}

// RevocationList returns the list without copying it.
func (v *CertificateView) RevocationList() RevocationList { return RevocationList{v.revocations} }

// All yields the entries, sorted by kind, issuer and value.
func (l RevocationList) All() iter.Seq[Revocation] { return btree.All(&l.entries) }

// Except yields the entries that other lacks. For two lists of one Machine, it costs by their difference.
func (l RevocationList) Except(other RevocationList) iter.Seq[Revocation] {
	return btree.Except(&l.entries, &other.entries)
}

// Without returns a list without the entries that drop selects.
func (l RevocationList) Without(drop func(Revocation) bool) RevocationList {
	btree.DeleteFunc(&l.entries, drop)
	return l
}

// Revoke adds Entry to the list or removes it. Adding an entry that is on the list, or removing one that is not,
// succeeds and changes nothing. Adding also adds the entries of View.RevokedWith.
type Revoke struct {
	Remove bool
	Entry  Revocation // The machine sets Entry.By, and replaces a zero Entry.AtMs by log time.
	By     string
}

func (c *Revoke) Fields(f *codec.Fields) {
	f.Bool(&c.Remove)
	codec.Uint(f, &c.Entry.Kind)
	codec.Str(f, &c.Entry.Value, field.PrincipalBytesMax)
	codec.Str(f, &c.Entry.Issuer, issuerBytesMax)
	codec.Str(f, &c.Entry.Reason, field.ReasonBytesMax)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	codec.UintMax(f, &c.Entry.AtMs, field.TimeMsMax)
}

// Revoke applies the command.
func (m *Machine) Revoke(c *Revoke, e *apply.Effects) apply.Result {
	if reason := c.Entry.problem(); reason != "" {
		return apply.Result{Status: apply.StatusInvalid, RevocationVersion: m.revVersion, Text: reason}
	}

	key := c.Entry.key()
	_, exists := btree.Get(&m.revocations, key)
	added := append(m.RevokedWith(&c.Entry), c.Entry)
	switch {
	case exists == !c.Remove: // The list is already as the command wants it.
		return apply.Result{Status: apply.StatusOK, RevocationVersion: m.revVersion}
	case c.Remove:
		btree.Delete(&m.revocations, key)
	case btree.Len(&m.revocations)+len(added) > m.limits.Revocations:
		return apply.Result{Status: apply.StatusLimit, RevocationVersion: m.revVersion,
			Text: fmt.Sprintf("the revocation list is full: at most %d entries", m.limits.Revocations)}
	default:
		m.addRevocations(added, c)
	}

	m.revVersion++
	e.Change |= apply.ChangedRevocations
	return apply.Result{Status: apply.StatusOK, RevocationVersion: m.revVersion}
}

// addRevocations adds entries to the list. They replace existing entries for the same target, because a thief may have
// added those with a reason that looks harmless.
func (m *Machine) addRevocations(list []Revocation, c *Revoke) {
	for _, r := range list {
		r.By = c.By
		r.AtMs = cmp.Or(c.Entry.AtMs, m.now.TimeMs())
		btree.Set(&m.revocations, r.key(), r)
	}
}

// RevocationOf converts an entry of a client. The error says why it is invalid.
func RevocationOf(e *protocol.Revocation) (Revocation, error) {
	kind, value, err := e.Target()
	r := Revocation{Kind: kind, Value: value, Issuer: e.Issuer, Reason: e.Reason}
	if reason := r.problem(); err == nil && reason != "" {
		err = errors.New(reason)
	}
	return r, err
}

// problem says why the entry is invalid, or returns "".
func (r *Revocation) problem() string {
	switch r.Kind {
	case protocol.RevokeIdentity:
		if r.Value == "" || r.Issuer != "" {
			return "an identity revocation needs an identity and no issuer"
		}
	case protocol.RevokeSPKI:
		if len(r.Value) != 64 || !isHex(r.Value) || r.Issuer != "" {
			return "a key revocation needs the SHA-256 of the key as 64 lower-case hexadecimal digits and no issuer"
		}
	case protocol.RevokeSerial:
		if len(r.Value) > serialDigitsMax || !isHex(r.Value) || r.Issuer == "" || strings.Contains(r.Issuer, "\x00") {
			return "a serial revocation needs the serial in lower-case hexadecimal and the issuer's name"
		}
	default:
		return fmt.Sprintf("revocation kind %d is unknown", r.Kind)
	}
	return ""
}

// key orders the list by kind, issuer and value. An issuer has no byte 0 (see problem), so two
// entries never share a key.
func (r *Revocation) key() string { return string([]byte{byte(r.Kind)}) + r.Issuer + "\x00" + r.Value }

// isHex reports whether s is a non-empty run of lower-case hexadecimal digits.
func isHex(s string) bool { return s != "" && strings.Trim(s, "0123456789abcdef") == "" }

// Entry returns the entry as clients see it.
func (r *Revocation) Entry() protocol.Revocation {
	e := protocol.Revocation{Issuer: r.Issuer, Reason: r.Reason, By: r.By, At: codec.TimeOf(r.AtMs)}
	switch r.Kind {
	case protocol.RevokeSPKI:
		e.SPKI = r.Value
	case protocol.RevokeSerial:
		e.Serial = r.Value
	default:
		e.Identity = r.Value
	}
	return e
}

// RevocationVersion grows with every change of the revocation list.
func (v *CertificateView) RevocationVersion() uint64 { return v.revVersion }

// Revocations lists the revocation list, sorted by kind, issuer and value. The caller owns the slice.
func (v *CertificateView) Revocations() []Revocation {
	return slices.AppendSeq(make([]Revocation, 0, btree.Len(&v.revocations)), btree.All(&v.revocations))
}

// RevocationCount is the number of entries of the revocation list.
func (v *CertificateView) RevocationCount() int { return btree.Len(&v.revocations) }
