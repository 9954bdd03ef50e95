package archiver

import (
	"bytes"
	"slices"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/archive"
)

// rootsMax is how many roots a base remembers. Bases under older ones are deleted only with a later base.
const rootsMax = 64

// rootsAfter returns the roots of the base that follows b. The node's own is the first, and lacks Until.
func (a *Archiver) rootsAfter(b *archive.Base) []archive.Root {
	roots := slices.Clone(b.Roots)
	if own := a.Identity.Root(); own != nil { // or its certificate has expired, and nothing changes
		roots = slices.DeleteFunc(roots, func(r archive.Root) bool { return bytes.Equal(r.DER, own.Raw) })
		roots = slices.Insert(roots, 0, archive.Root{DER: own.Raw})
	}
	return roots[:min(len(roots), rootsMax)]
}

// keysDiffer reports whether a restore from b needs another private key or root than what this node writes.
func (a *Archiver) keysDiffer(b *archive.Base, roots []archive.Root) bool {
	return b.Recipients != a.Recipients.Sum() ||
		len(roots) > 0 && (len(b.Roots) == 0 || !bytes.Equal(b.Roots[0].DER, roots[0].DER))
}

// trustFor returns who may have signed a base. A former root counts only for its own time, because it may be stolen.
func (a *Archiver) trustFor(b *archive.Base) identity.SignerTrust {
	trust := a.Identity.SignerTrust()
	for _, r := range a.current().base.Roots {
		if b.From <= r.Until {
			trust = trust.WithRoot(r.DER)
		}
	}
	return trust
}
