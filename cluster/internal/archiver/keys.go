package archiver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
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

var (
	errSignerRevoked = errors.New("a restore refuses the archive until there is a new base")
	errBaseRevoked   = fmt.Errorf("%w, for which all segments are uploaded again", errSignerRevoked)
)

// checkSigners returns errSignerRevoked if a restore of the newest entry would refuse an object for its signer: the
// base, or a log object after it. It reads one head for each certificate.
func (a *Archiver) checkSigners(ctx context.Context, p *progress, view *state.View) error {
	revoked := view.Revocations()
	if len(revoked) == 0 {
		return nil
	}

	trust := archive.Refusing(a.trustFor(&p.base), revoked...)
	own := trust.Check(a.Identity.Signer(), a.Node.ID(), time.Now())
	if refused, ok := errors.AsType[*identity.RefusedError](own); ok && refused.Reason == identity.ReasonRevoked {
		return errors.New("the certificate of the leader is revoked, so it uploads no entries; give it a new one")
	}

	check := func(name string, result error) error {
		err := a.get(ctx, name, func(body io.Reader) error { return archive.CheckHead(name, body, trust) })
		if errors.Is(err, archive.ErrRevoked) {
			return fmt.Errorf("%w: %w", err, result)
		} else if isUnusable(err) || errors.Is(err, bucket.ErrNotFound) {
			return nil // that is not about revocations
		}
		return err
	}

	after := p.base.Index
	seen := map[uint64]bool{}
	if p.broken {
		after = p.resume
	}

	if !p.broken || len(p.base.Segments) > 0 { // the next base would take its word for the segments
		if err := check(p.base.Name(a.cluster()), errBaseRevoked); err != nil {
			return err
		}
	}

	for o, err := range a.Bucket.List(ctx, archive.LogPrefix(a.cluster()), archive.LogsAfter(a.cluster(), after)) {
		if l, ok := archive.ParseLog(o.Name); ok && l.Last > after && !seen[l.Signer] && a.originOf(o.Name) == ownHistory {
			seen[l.Signer], err = true, check(o.Name, errSignerRevoked)
		}
		if err != nil {
			return err
		}
	}

	return nil
}
