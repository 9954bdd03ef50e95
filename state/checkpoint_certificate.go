package state

import (
	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/waxwing-mq/waxwing/protocol/codec"
)

// certificates writes the tokens and the lineages, if there are any.
func (c *Checkpoint) certificates(w *chunkWriter) {
	writeTree(w, chunkTokens, c.view.tokens, func(t *Token) itemFields { return t.fields })
	writeTree(w, chunkLineages, c.view.lineages, func(l Lineage) itemFields { return l.fields })
}

func writeTree[T any](w *chunkWriter, k chunkKind, tree *iradix.Tree[T], item func(T) itemFields) {
	if tree.Len() == 0 {
		return
	}
	w.begin(k)
	tree.Root().Walk(func(_ []byte, value T) (stop bool) { return !w.add(item(value)) })
}

func (r *restorer) token(c *codec.Cursor) error {
	t := new(Token)
	if read(c, t.fields) && !appendTo(&r.m.next.tokens, t.Hash[:], t) {
		return checkpointError("the token of %q is out of order", t.Principal)
	}
	return nil
}

func (r *restorer) lineage(c *codec.Cursor) error {
	var l Lineage
	if read(c, l.fields) && (!l.valid() || !appendTo(&r.m.next.lineages, []byte(l.ID()), l)) {
		return checkpointError("a lineage of %d certificates is invalid or out of order", len(l))
	}
	return nil
}

// appendTo inserts a value, and reports whether its key comes after all others.
func appendTo[T any](tree **iradix.Tree[T], key []byte, value T) bool {
	last, _, _ := (*tree).Root().Maximum()
	*tree, _, _ = (*tree).Insert(key, value)
	return string(key) > string(last)
}
