package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
)

func (r *restorer) readToken(c *codec.Cursor) error {
	t := new(Token)
	if read(c, t.fields) && !r.m.next.tokens.append(string(t.Hash[:]), t) {
		return checkpointError("the token of %q is out of order", t.Principal)
	}
	return nil
}

func (r *restorer) readLineage(c *codec.Cursor) error {
	var l Lineage
	if read(c, l.fields) && (!l.valid() || !r.m.next.lineages.append(l.ID(), l)) {
		return checkpointError("a lineage of %d certificates is invalid or out of order", len(l))
	}
	return nil
}

func (r *restorer) readOrigin(c *codec.Cursor) error {
	var o Origin
	if !read(c, o.fields) {
		return nil
	}
	if _, known := r.m.next.lineages.get(o.Lineage); !known || !r.m.next.origins.append(o.Lineage, o) {
		return checkpointError("the origin of lineage %q has no certificates, or is out of order", o.Lineage)
	}
	return nil
}
