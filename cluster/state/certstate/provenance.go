package certstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Origin names the certificate that authorised a renewal chain by creating its token. An origin is kept as long as its
// renewal chain, and a renewal chain is kept as long as another one descends from it.
type Origin struct {
	RenewalChain string      // the ID of the renewal chain
	By           Certificate // the certificate that created the token
	AtMs         int64       // Token.CreatedMs
}

func (o *Origin) Fields(f *codec.Fields) {
	codec.Str(f, &o.RenewalChain, serialDigitsMax)
	o.By.Fields(f)
	codec.UintMax(f, &o.AtMs, field.TimeMsMax)
}

// Origin returns the origin of a renewal chain. It is zero if the owner of the CA issued the first certificate
// directly.
func (v *CertificateView) Origin(l RenewalChain) Origin {
	o, _ := btree.Get(&v.origins, l.ID())
	return o
}

// Descendants finds everything that a thief of the identity, key or certificate in r can have obtained. It returns the
// renewal chains and unused tokens that the target of r authorised at sinceMs or later, and all that those renewal
// chains have authorised in turn. Each renewal chain comes after its parent. nowMs is log time.
func (v *CertificateView) Descendants(r *Revocation, sinceMs, nowMs int64) (renewalChains []RenewalChain,
	tokens []*Token) {
	// A certificate also matches if r names another renewal in its renewal chain.
	named := func(by *Certificate, atMs int64) bool {
		renewals, _ := btree.Get(&v.renewalChains, renewalchain.ID(by.Serial))
		return atMs >= sinceMs &&
			(r.names(*by) || slices.ContainsFunc(renewals, func(c Issued) bool { return r.names(c.Certificate) }))
	}

	// Collect the direct descendants, and index all other renewal chains by their parent.
	var ids []string
	children := map[string][]string{}
	for o := range btree.All(&v.origins) {
		parent := renewalchain.ID(o.By.Serial)
		if named(&o.By, o.AtMs) {
			ids = append(ids, o.RenewalChain)
		} else {
			children[parent] = append(children[parent], o.RenewalChain)
		}
	}

	// Search breadth first, with ids as the queue. Each renewal chain is in only one of the lists, so it is queued at most
	// once, and the loop ends.
	descends := map[string]bool{}
	for i := 0; i < len(ids); i++ {
		l, _ := btree.Get(&v.renewalChains, ids[i])
		renewalChains = append(renewalChains, l)
		descends[ids[i]] = true
		ids = append(ids, children[ids[i]]...)
	}

	for t := range v.Tokens("", nowMs) {
		if named(&t.Creator, t.CreatedMs) || descends[renewalchain.ID(t.Creator.Serial)] {
			tokens = append(tokens, t)
		}
	}
	return renewalChains, tokens
}

// ChainsNamed returns the renewal chains with a certificate that an entry is about.
func (v *CertificateView) ChainsNamed(r *Revocation) (chains []RenewalChain) {
	for l := range v.RenewalChains("") {
		if slices.ContainsFunc(l, func(c Issued) bool { return r.names(c.Certificate) }) {
			chains = append(chains, l)
		}
	}
	return chains
}

// names reports whether the entry is about this certificate.
func (r *Revocation) names(c Certificate) bool {
	switch r.Kind {
	case protocol.RevokeIdentity:
		return r.Value == c.Principal
	case protocol.RevokeSPKI:
		return r.Value == c.SPKI
	}
	return renewalchain.Same(r.Issuer, r.Value, c.Issuer, c.Serial)
}

// RevokedBy returns the entries that revoking r adds, with or without its descendants since a time.
func (v *CertificateView) RevokedBy(r Revocation, descendants bool, sinceMs int64) []Revocation {
	list := append(v.RevokedWith(&r), r)
	if !descendants {
		return list
	}

	renewalChains, _ := v.Descendants(&r, sinceMs, math.MaxInt64)
	for _, l := range renewalChains {
		entry := l[len(l)-1].bySerial()
		entry.Reason = codec.CutText("descends from "+r.Value, field.ReasonBytesMax)
		list = append(list, entry)
	}
	return list
}

// RevokeSince revokes Entry and its Descendants since SinceMs, and removes their tokens. It does so in one step, so
// that no descendant can undo the revocation or create further ones. It may exceed the limit of the revocation list, or
// a thief could escape by creating many descendants.
//
// If UndoMs is set, it first takes back the revocations that were added from SinceMs to UndoMs. Entry may then be
// empty.
type RevokeSince struct {
	Revoke          // Remove is ignored.
	SinceMs, UndoMs int64
}

func (c *RevokeSince) Fields(f *codec.Fields) {
	c.Revoke.Fields(f)
	codec.UintMax(f, &c.SinceMs, field.TimeMsMax)
	codec.UintMax(f, &c.UndoMs, field.TimeMsMax)
}

// Undoes reports whether the command takes an entry back.
func (c *RevokeSince) Undoes(r Revocation) bool {
	return c.UndoMs > 0 && c.SinceMs <= r.AtMs && r.AtMs <= c.UndoMs
}

// RevokeSince applies the command.
func (m *Machine) RevokeSince(c *RevokeSince, e *apply.Effects) apply.Result {
	undoOnly := c.UndoMs > 0 && c.Entry.Kind == 0
	if reason := c.Entry.problem(); reason != "" && !undoOnly {
		return apply.Result{Status: apply.StatusInvalid, RevocationVersion: m.revVersion, Text: reason}
	}

	btree.DeleteFunc(&m.revocations, c.Undoes)
	if !undoOnly {
		_, tokens := m.Descendants(&c.Entry, c.SinceMs, m.now.TimeMs())
		for _, t := range tokens {
			m.removeToken(*t)
		}
		m.addRevocations(m.RevokedBy(c.Entry, true, c.SinceMs), &c.Revoke)
	}

	m.revVersion++
	e.Change |= apply.ChangedRevocations
	return apply.Result{RevocationVersion: m.revVersion}
}
