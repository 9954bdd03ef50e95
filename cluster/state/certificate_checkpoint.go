package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

func (v *certificateView) writeRevocations(w *chunkWriter) {
	w.begin(chunkRevocations)
	addAll(w, chunkRevocations, btree.All(&v.revocations), func(r Revocation) itemFields { return r.item })
}

func (v *certificateView) writeCertificates(w *chunkWriter) {
	addAll(w, chunkTokens, btree.All(&v.tokens), func(t *Token) itemFields { return t.fields })
	addAll(w, chunkRenewalChains, v.RenewalChains(""), func(l RenewalChain) itemFields { return l.fields })
	addAll(w, chunkOrigins, btree.All(&v.origins), func(o Origin) itemFields { return o.fields })
	addAll(w, chunkLastDays, btree.All(&v.lastDays), func(d lastDay) itemFields { return d.fields })
}

func (cm *certificateMachine) readToken(_ *restorer, c *codec.Cursor) error {
	t := new(Token)
	if read(c, t.fields) && !btree.Append(&cm.tokens, string(t.Hash[:]), t) {
		return checkpointError("the token of %q is out of order", t.Principal)
	}
	return nil
}

func (cm *certificateMachine) readRenewalChain(_ *restorer, c *codec.Cursor) error {
	var l RenewalChain
	if read(c, l.fields) && (!l.valid() || !btree.Append(&cm.renewalChains, l.ID(), l)) {
		return checkpointError("a renewal chain of %d certificates is invalid or out of order", len(l))
	}
	return nil
}

func (cm *certificateMachine) readOrigin(_ *restorer, c *codec.Cursor) error {
	var o Origin
	if !read(c, o.fields) {
		return nil
	}
	if _, known := btree.Get(&cm.renewalChains, o.RenewalChain); !known || !btree.Append(&cm.origins, o.RenewalChain, o) {
		return checkpointError("the origin of chain %q has no certificates, or is out of order", o.RenewalChain)
	}
	return nil
}

func (cm *certificateMachine) readLastDay(_ *restorer, c *codec.Cursor) error {
	var d lastDay
	if !read(c, d.fields) {
		return nil
	}
	if _, known := btree.Get(&cm.renewalChains, d.chain); !known || !btree.Append(&cm.lastDays, d.chain, d) {
		return checkpointError("the last day of chain %q has no certificates, or is out of order", d.chain)
	}
	return nil
}

func (r *Revocation) item(f *codec.Fields) {
	codec.Uint(f, &r.Kind)
	codec.Str(f, &r.Value, principalBytesMax)
	codec.Str(f, &r.Issuer, issuerBytesMax)
	codec.Str(f, &r.Reason, reasonBytesMax)
	codec.Str(f, &r.By, principalBytesMax)
	codec.UintMax(f, &r.AtMs, timeMsMax)
}

func (cm *certificateMachine) readRevocation(_ *restorer, c *codec.Cursor) error {
	var v Revocation
	if !read(c, v.item) {
		return nil
	}
	if reason := v.problem(); reason != "" || !btree.Append(&cm.revocations, v.key(), v) {
		return checkpointError("revocation of %q: %s; or it is out of order", v.Value, reason)
	}
	return nil
}
