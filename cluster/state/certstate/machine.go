package certstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// CertificateView is the part of a View that has the issued certificates, enrolment tokens and revocations.
type CertificateView struct {
	revocations   btree.Tree[string, Revocation]
	revVersion    uint64
	tokens        btree.Tree[string, *Token]       // by hash
	renewalChains btree.Tree[string, RenewalChain] // by ID
	origins       btree.Tree[string, Origin]       // by ID of the renewal chain
	lastDays      btree.Tree[string, lastDay]      // likewise
}

// Machine applies the commands that change a CertificateView, and restores it from a checkpoint.
type Machine struct {
	*CertificateView
	now    *timeline.Point
	limits *apply.Limits
}

// New returns a machine that changes v, and nothing else.
func New(v *CertificateView, now *timeline.Point, limits *apply.Limits) *Machine {
	return &Machine{v, now, limits}
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.revocations)
	btree.Freeze(&m.tokens)
	btree.Freeze(&m.renewalChains)
	btree.Freeze(&m.origins)
	btree.Freeze(&m.lastDays)
}

// DropExpired forgets the expired tokens, and the renewal chains that expired more than chainKept ago.
func (m *Machine) DropExpired() {
	m.dropExpiredTokens()
	m.dropChains(m.expiredLongAgo)
}

// Uses returns the use of the limits of tokens, certificates and revocations.
func (m *Machine) Uses() []apply.Use {
	most := 0
	tokens := map[string]int{}
	for t := range btree.All(&m.tokens) {
		tokens[t.Creator.Principal]++
		most = max(most, tokens[t.Creator.Principal])
	}

	l := m.limits
	return []apply.Use{
		{Limit: "tokens", Max: l.Tokens, MaxEach: apply.IdentityLimit(l.Tokens), All: btree.Len(&m.tokens), Most: most},
		{Limit: "certificates", Max: l.RenewalChains, MaxEach: l.RenewalChains, All: btree.Len(&m.renewalChains)},
		{Limit: "revocations", Max: l.Revocations, MaxEach: l.Revocations, All: m.RevocationCount()},
	}
}

// AdoptRevocations adds the revocations of a later view, and returns their number. It also removes the tokens that
// were used or removed by then.
func (m *Machine) AdoptRevocations(later *CertificateView) (added int) {
	for r := range btree.All(&later.revocations) {
		if !m.listed(r) {
			btree.Set(&m.revocations, r.key(), r)
			added++
		}
	}
	m.revVersion = max(m.revVersion, later.revVersion)

	for _, t := range slices.Collect(m.Tokens("", m.now.TimeMs())) {
		now, ok := btree.Get(&later.tokens, string(t.Hash[:]))
		if !ok || now.Used || now.Removed {
			m.removeToken(*t)
		}
	}

	return added
}
