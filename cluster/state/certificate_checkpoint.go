package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

func (r *restorer) readToken(c *codec.Cursor) error {
	t := new(Token)
	if read(c, t.fields) && !btree.Append(&r.m.next.tokens, string(t.Hash[:]), t) {
		return checkpointError("the token of %q is out of order", t.Principal)
	}
	return nil
}

func (r *restorer) readLineage(c *codec.Cursor) error {
	var l Lineage
	if read(c, l.fields) && (!l.valid() || !btree.Append(&r.m.next.lineages, l.ID(), l)) {
		return checkpointError("a lineage of %d certificates is invalid or out of order", len(l))
	}
	return nil
}

func (r *restorer) readOrigin(c *codec.Cursor) error {
	var o Origin
	if !read(c, o.fields) {
		return nil
	}
	if _, known := btree.Get(&r.m.next.lineages, o.Lineage); !known || !btree.Append(&r.m.next.origins, o.Lineage, o) {
		return checkpointError("the origin of lineage %q has no certificates, or is out of order", o.Lineage)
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

func (r *restorer) readRevocation(c *codec.Cursor) error {
	var v Revocation
	if !read(c, v.item) {
		return nil
	}
	if reason := v.problem(); reason != "" || !btree.Append(&r.m.next.revocations, v.key(), v) {
		return checkpointError("revocation of %q: %s; or it is out of order", v.Value, reason)
	}
	return nil
}
