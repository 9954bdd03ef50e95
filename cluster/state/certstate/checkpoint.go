package certstate

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// WriteRevocations writes the chunks of revocations.
func (v *CertificateView) WriteRevocations(w *checkpoint.Writer) {
	w.Begin(checkpoint.Revocations)
	checkpoint.AddAll(w, checkpoint.Revocations, btree.All(&v.revocations),
		func(r Revocation) checkpoint.Item { return r.item })
}

// WriteCertificates writes the chunks of tokens and of issued certificates.
func (v *CertificateView) WriteCertificates(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Tokens, btree.All(&v.tokens), func(t *Token) checkpoint.Item { return t.Fields })
	checkpoint.AddAll(w, checkpoint.RenewalChains, v.RenewalChains(""),
		func(l RenewalChain) checkpoint.Item { return l.Fields })
	checkpoint.AddAll(w, checkpoint.Origins, btree.All(&v.origins), func(o Origin) checkpoint.Item { return o.Fields })
	checkpoint.AddAll(w, checkpoint.LastDays, btree.All(&v.lastDays), func(d lastDay) checkpoint.Item { return d.Fields })
}

// ReadToken reads an item of the chunk of tokens.
func (m *Machine) ReadToken(c *codec.Cursor) error {
	t := new(Token)
	if checkpoint.Read(c, t.Fields) && !btree.Append(&m.tokens, string(t.Hash[:]), t) {
		return checkpoint.Errorf("the token of %q is out of order", t.Principal)
	}
	return nil
}

// ReadRenewalChain reads an item of the chunk of renewals.
func (m *Machine) ReadRenewalChain(c *codec.Cursor) error {
	var l RenewalChain
	if checkpoint.Read(c, l.Fields) && (!l.valid() || !btree.Append(&m.renewalChains, l.ID(), l)) {
		return checkpoint.Errorf("a renewal chain of %d certificates is invalid or out of order", len(l))
	}
	return nil
}

// ReadOrigin reads an item of the chunk of origins.
func (m *Machine) ReadOrigin(c *codec.Cursor) error {
	var o Origin
	if !checkpoint.Read(c, o.Fields) {
		return nil
	}
	if _, known := btree.Get(&m.renewalChains, o.RenewalChain); !known || !btree.Append(&m.origins, o.RenewalChain, o) {
		return checkpoint.Errorf("the origin of chain %q has no certificates, or is out of order", o.RenewalChain)
	}
	return nil
}

// ReadLastDay reads an item of the chunk of last days.
func (m *Machine) ReadLastDay(c *codec.Cursor) error {
	var d lastDay
	if !checkpoint.Read(c, d.Fields) {
		return nil
	}
	if _, known := btree.Get(&m.renewalChains, d.chain); !known || !btree.Append(&m.lastDays, d.chain, d) {
		return checkpoint.Errorf("the last day of chain %q has no certificates, or is out of order", d.chain)
	}
	return nil
}

func (r *Revocation) item(f *codec.Fields) {
	codec.Uint(f, &r.Kind)
	codec.Str(f, &r.Value, field.PrincipalBytesMax)
	codec.Str(f, &r.Issuer, issuerBytesMax)
	codec.Str(f, &r.Reason, field.ReasonBytesMax)
	codec.Str(f, &r.By, field.PrincipalBytesMax)
	codec.UintMax(f, &r.AtMs, field.TimeMsMax)
}

// ReadRevocation reads an item of the chunk of revocations.
func (m *Machine) ReadRevocation(c *codec.Cursor) error {
	var v Revocation
	if !checkpoint.Read(c, v.item) {
		return nil
	}
	if reason := v.problem(); reason != "" || !btree.Append(&m.revocations, v.key(), v) {
		return checkpoint.Errorf("revocation of %q: %s; or it is out of order", v.Value, reason)
	}
	return nil
}

// SetRevocationVersion restores the version, which the head of a checkpoint has.
func (m *Machine) SetRevocationVersion(version uint64) { m.revVersion = version }
