package certstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// IssueLimitedCertificate is IssueCertificate for a certificate that is not renewed beyond a time.
type IssueLimitedCertificate struct {
	IssueCertificate
	LastDayMs int64 // unix ms; the certificate's expiry if it cannot be renewed at all
}

func (c *IssueLimitedCertificate) Fields(f *codec.Fields) {
	c.IssueCertificate.Fields(f)
	codec.UintMax(f, &c.LastDayMs, field.TimeMsMax)
}

// lastDay is the time beyond which a renewal chain is not renewed.
type lastDay struct {
	chain string // its ID
	atMs  int64
}

func (d *lastDay) Fields(f *codec.Fields) {
	codec.Str(f, &d.chain, serialDigitsMax)
	codec.UintMax(f, &d.atMs, field.TimeMsMax)
}

// IssueLimitedCertificate is IssueCertificate, and also records the last day.
func (m *Machine) IssueLimitedCertificate(c *IssueLimitedCertificate, e *apply.Effects) apply.Result {
	r := m.IssueCertificate(&c.IssueCertificate, e)
	if r.Status.Done() {
		id := renewalchain.ID(c.Certificate.Serial)
		btree.Set(&m.lastDays, id, lastDay{id, c.LastDayMs})
	}
	return r
}

// isDispensable reports whether a renewal chain may make room for a new one, when their limit is reached. Below the
// limit such chains stay for chainKept, because an admin may want to look up what was issued.
func (m *Machine) isDispensable(l RenewalChain) bool {
	if m.expiredLongAgo(l) {
		return true
	}
	if !m.now.Has(feature.LastDays) || !l.expiredBy(m.now.TimeMs()) {
		return false
	}

	// An expired certificate is good only for a renewal. A revoked one must stay, because the revocation may be taken
	// back. Its renewal would then need room at the limit, and Descendants would no longer find it.
	last, limited := btree.Get(&m.lastDays, l.ID())
	return limited && last.atMs <= m.now.TimeMs()
}
