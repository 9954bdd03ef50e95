package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// IssueLimitedCertificate is IssueCertificate for a certificate that is not renewed beyond a time.
type IssueLimitedCertificate struct {
	IssueCertificate
	LastDayMs int64 // unix ms; the certificate's expiry if it cannot be renewed at all
}

func (c *IssueLimitedCertificate) fields(f *codec.Fields) {
	c.IssueCertificate.fields(f)
	codec.UintMax(f, &c.LastDayMs, timeMsMax)
}

// lastDay is the time beyond which a renewal chain is not renewed.
type lastDay struct {
	chain string // its ID
	atMs  int64
}

func (d *lastDay) fields(f *codec.Fields) {
	codec.Str(f, &d.chain, serialDigitsMax)
	codec.UintMax(f, &d.atMs, timeMsMax)
}

func (cm *certificateMachine) onIssueLimitedCertificate(c *IssueLimitedCertificate, e *Effects) Result {
	r := cm.onIssueCertificate(&c.IssueCertificate, e)
	if r.Status.Done() {
		id := renewalchain.ID(c.Certificate.Serial)
		btree.Set(&cm.lastDays, id, lastDay{id, c.LastDayMs})
	}
	return r
}

// isDispensable reports whether a renewal chain may make room for a new one, when their limit is reached. Below the
// limit such chains stay for chainKept, because an admin may want to look up what was issued.
func (cm *certificateMachine) isDispensable(l RenewalChain) bool {
	v := &cm.m.next
	if cm.expiredLongAgo(l) {
		return true
	}
	if !v.Has(feature.LastDays) || !l.expiredBy(v.timeMs) {
		return false
	}

	// An expired certificate is good only for a renewal. A revoked one must stay, because the revocation may be taken
	// back. Its renewal would then need room at the limit, and Descendants would no longer find it.
	last, limited := btree.Get(&cm.lastDays, l.ID())
	return limited && last.atMs <= v.timeMs
}
