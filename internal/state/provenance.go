package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/lineage"
)

// Origin says who has authorised a lineage that began with a token. It is kept as long as the lineage, and that as
// long as anything descends from it.
type Origin struct {
	Lineage string      // ID
	By      Certificate // created the token
	AtMs    int64       // Token.CreatedMs
}

func (o *Origin) fields(f *codec.Fields) {
	codec.Str(f, &o.Lineage, serialDigitsMax)
	o.By.fields(f)
	codec.UintMax(f, &o.AtMs, timeMsMax)
}

// Origin returns who has authorised a lineage. It is zero if the owner of the CA has issued the first certificate.
func (v *View) Origin(l Lineage) Origin {
	o, _ := v.origins.get(l.ID())
	return o
}

// Descendants returns the lineages and the unused tokens that what r names has authorised at sinceMs or later, and all
// that these have authorised in turn. Each lineage comes after its parent.
func (v *View) Descendants(r *Revocation, sinceMs int64) (lineages []Lineage, tokens []*Token) {
	named := func(by *Certificate, atMs int64) bool {
		renewals, _ := v.lineages.get(lineage.ID(by.Serial))
		return atMs >= sinceMs &&
			(r.names(*by) || slices.ContainsFunc(renewals, func(c Issued) bool { return r.names(c.Certificate) }))
	}

	var ids []string
	children := map[string][]string{}
	for o := range v.origins.all() {
		if parent := lineage.ID(o.By.Serial); named(&o.By, o.AtMs) {
			ids = append(ids, o.Lineage)
		} else {
			children[parent] = append(children[parent], o.Lineage)
		}
	}

	descends := map[string]bool{}
	for i := 0; i < len(ids); i++ { // each lineage is in one list, so this ends
		l, _ := v.lineages.get(ids[i])
		lineages, ids, descends[ids[i]] = append(lineages, l), append(ids, children[ids[i]]...), true
	}

	for t := range v.Tokens("", v.timeMs) {
		if named(&t.Creator, t.CreatedMs) || descends[lineage.ID(t.Creator.Serial)] {
			tokens = append(tokens, t)
		}
	}
	return lineages, tokens
}

// names reports whether the entry is about this certificate.
func (r *Revocation) names(c Certificate) bool {
	switch r.Kind {
	case RevokeIdentity:
		return r.Value == c.Principal
	case RevokeSPKI:
		return r.Value == c.SPKI
	}
	return lineage.Same(r.Issuer, r.Value, c.Issuer, c.Serial)
}

// RevokedBy returns the entries that revoking r adds, with or without its descendants since a time.
func (v *View) RevokedBy(r Revocation, descendants bool, sinceMs int64) []Revocation {
	list := append(v.RevokedWith(&r), r)
	if !descendants {
		return list
	}
	lineages, _ := v.Descendants(&r, sinceMs)
	for _, l := range lineages {
		entry := l[len(l)-1].bySerial()
		entry.Reason = codec.CutText("descends from "+r.Value, reasonBytesMax)
		list = append(list, entry)
	}
	return list
}

// RevokeSince revokes Entry with its Descendants since SinceMs, and removes their tokens. That is one step, so none of
// them can undo it or create more. Descendants may exceed the limit of the list: otherwise many would be safe.
//
// With UndoMs, it first takes back the entries that were added from SinceMs to UndoMs, and Entry may name nothing.
type RevokeSince struct {
	Revoke          // without Remove
	SinceMs, UndoMs int64
}

func (c *RevokeSince) fields(f *codec.Fields) {
	c.Revoke.fields(f)
	codec.UintMax(f, &c.SinceMs, timeMsMax)
	codec.UintMax(f, &c.UndoMs, timeMsMax)
}

// Undoes reports whether the command takes an entry back.
func (c *RevokeSince) Undoes(r Revocation) bool {
	return c.UndoMs > 0 && c.SinceMs <= r.AtMs && r.AtMs <= c.UndoMs
}

func (m *Machine) onRevokeSince(c *RevokeSince, e *Effects) Result {
	v := &m.next
	undoOnly := c.UndoMs > 0 && c.Entry.Kind == 0
	if reason := c.Entry.problem(); reason != "" && !undoOnly {
		return Result{Status: StatusInvalid, RevocationVersion: v.revVersion, Text: reason}
	}

	v.revocations.deleteFunc(c.Undoes)
	if !undoOnly {
		_, tokens := v.Descendants(&c.Entry, c.SinceMs)
		for _, t := range tokens {
			m.removeToken(*t)
		}
		m.addRevocations(v.RevokedBy(c.Entry, true, c.SinceMs), &c.Revoke)
	}

	v.revVersion++
	e.Change |= ChangedRevocations
	return Result{RevocationVersion: v.revVersion}
}
