package state

import "github.com/waxwing-mq/waxwing/internal/btree"

// certificateView is the part of a View that has the issued certificates, enrolment tokens and revocations.
type certificateView struct {
	revocations   btree.Tree[string, Revocation]
	revVersion    uint64
	tokens        btree.Tree[string, *Token]       // by hash
	renewalChains btree.Tree[string, RenewalChain] // by ID
	origins       btree.Tree[string, Origin]       // by ID of the renewal chain
	lastDays      btree.Tree[string, lastDay]      // likewise
}

func (v *certificateView) freeze() {
	btree.Freeze(&v.revocations)
	btree.Freeze(&v.tokens)
	btree.Freeze(&v.renewalChains)
	btree.Freeze(&v.origins)
	btree.Freeze(&v.lastDays)
}

// certificateMachine applies the commands that change a certificateView, and restores it from a checkpoint.
type certificateMachine struct {
	*certificateView
	m *Machine
}

func (*certificateMachine) in(m *Machine) *certificateMachine { return &m.certificates }
