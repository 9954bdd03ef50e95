package archiver

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// The search for the newest base first looks lookBack entries back. Each further step is lookFurther times as long.
const (
	lookBack    = 1 << 16
	lookFurther = 16
)

// triesMax is how many of the newest bases, or log objects, are read to find one that a node has signed.
const triesMax = 16

// survey reads from the bucket where to continue, and sets the progress. It finds the newest base, and the end of the
// log after it. Anybody with access to the bucket can forge a name, so both count only if a node has signed them. lost
// says that a sweep has found segments of that base missing.
func (a *Archiver) survey(ctx context.Context, lost bool) error {
	var base archive.Base
	var end logEnd
	var maybeForeign bool
	err := a.read(ctx, func(ctx context.Context) (err error) {
		base, err = a.newestBase(ctx)
		if err == nil && base.Index > 0 {
			end, err = a.signedEnd(ctx, base)
		}
		if err == nil && base.Index > 0 {
			// The base is in doubt if a copy of this cluster, with the same ID, may have written it.
			maybeForeign, err = a.mayBeForeign(ctx, base)
		}
		return err
	})
	if err != nil {
		return err
	}

	// Assume at first that the archive is intact. p is a copy, which takes effect only at the end.
	p, view := a.current(), a.View()
	p.surveyed = true
	p.needsBase = false
	p.base = base
	p.baseBytes = a.storedBytes()
	p.logBytes = end.bytes
	p.revocations = view.RevocationVersion()
	if base.Index > 0 {
		p.uploaded = end.Last
		p.uploadedMs = end.TimeMs
		p.gapFromMs = base.GapFromMs
		p.gapToMs = base.GapToMs
		p.restorable = end.Last
		p.restorableMs = end.TimeMs
		p.completeMs = end.TimeMs
	}

	// A base can be restored only with the log up to its From. This node can continue that log only if it has the same
	// entries. Otherwise it skips to the present.
	usable := base.Index > 0 && end.Last >= base.From
	if !usable {
		p.skipTo(view)
	} else if err := a.continueLog(ctx, &p, view, end); errors.Is(err, errOtherEntries) {
		maybeForeign = true
		p.skipTo(view)
	} else if err != nil {
		return err
	}

	// The segments of another cluster have the same IDs, but other records, so the next base must not share them.
	lost = lost || maybeForeign

	err = a.read(ctx, func(ctx context.Context) error { return a.checkSigners(ctx, new(p), view) })
	if errors.Is(err, errSignerRevoked) {
		a.Logger.Warn("the archive needs a new base (full backup); the leader writes one by itself", "reason", err)
	} else if err != nil {
		return err
	}

	// If the newest base cannot be restored, the gap reaches back to that base, and baseLoop writes a new one.
	// dropUnshared takes the segments out of p.base that the new base must not reuse; it deletes nothing in the bucket.
	signerRevoked := err != nil
	whole := a.dropUnshared(&p, view, lost || errors.Is(err, errBaseRevoked))
	if !usable || !whole || signerRevoked {
		if base.Index > 0 {
			p.gapFromMs = base.TimeMs
			p.gapToMs = 0
		}
		p.needsBase = true
		p.nextBaseMin = max(view.Applied(), p.uploaded)
		p.restorable = 0
		p.restorableMs = 0
	}

	a.update(func(own *progress) { *own = p })
	return nil
}

// mayBeForeign reports whether a base may belong to a copy of this cluster. That is so if its name has no writer ID, as
// in cluster version 1, while the guard suspects a copy.
func (a *Archiver) mayBeForeign(ctx context.Context, b archive.Base) (bool, error) {
	if b.Writer != 0 {
		return false, nil
	}

	err := a.Guard.MayDelete(ctx)
	if errors.Is(err, cloneguard.ErrStopped) {
		return true, nil
	}

	return false, err
}

var errOtherEntries = errors.New("the log in the bucket has other entries than this cluster")

// continueLog computes this node's chain at the end of the archived log, and returns errOtherEntries if the archive has
// another one. If the raft log no longer reaches back that far, it opens a gap.
func (a *Archiver) continueLog(ctx context.Context, p *progress, view *state.View, end logEnd) (err error) {
	p.chain, err = a.chainAt(ctx, view, end.Last)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		a.logGap(end.Last+1, view.Applied())
		p.skipTo(view)
		return nil
	case err == nil && archive.FingerprintOf(end.Last, p.chain) != end.After:
		name := end.Name(a.cluster())
		if end.First == 0 {
			name = p.base.Name(a.cluster())
		}
		return cmp.Or(a.suspect(ctx, name), errOtherEntries)
	}

	return err
}

// suspect reports an object to the guard.
func (a *Archiver) suspect(ctx context.Context, name string) error {
	return a.read(ctx, func(ctx context.Context) error {
		o, err := bucket.Stat(ctx, a.Bucket, name)
		if err != nil {
			return err
		}

		return a.Guard.Suspect(ctx, o)
	})
}

// dropUnshared removes the segments from p.base that the next base must not share: damaged and outdated ones or, if all
// is set, every one. It reports whether the base is intact, as far as this node knows.
func (a *Archiver) dropUnshared(p *progress, view *state.View, all bool) (whole bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	whole = !all && !slices.Contains(a.damaged, p.base.Name(a.cluster()))
	named := len(p.base.Segments)
	p.base.Segments = slices.DeleteFunc(slices.Clone(p.base.Segments), func(s archive.Segment) bool {
		damaged := slices.Contains(a.damaged, s.Name)
		whole = whole && !damaged
		// A base of the last leader may still arrive, and lack the segments that were merged away.
		return all || damaged || !slices.Contains(view.Layout().Segments, s.ID)
	})

	// The base has more than the node stores now. This makes baseDue write a new one even if the cluster is idle.
	if len(p.base.Segments) < named {
		p.baseBytes = math.MaxUint64
	}
	return whole
}

// newestBase returns the newest usable base, or one with Index 0 if there is none. A bucket lists only forwards, so the
// search starts shortly before the applied index and goes back in growing steps, instead of listing all bases.
func (a *Archiver) newestBase(ctx context.Context) (none archive.Base, _ error) {
	prefix := archive.BasePrefix(a.cluster())
	from := a.Applied()
	for back := uint64(lookBack); from > 0; back *= lookFurther {
		from -= min(from, back)
		var newest []archive.Base
		for o, err := range a.listOwn(ctx, prefix, archive.Base{Index: from}.Name(a.cluster())) {
			if b, ok := archive.ParseBase(o.Name); ok {
				newest = append(newest[max(len(newest)+1-triesMax, 0):], b) // keeps the last triesMax
			}
			if err != nil {
				return none, err
			}
		}

		for _, b := range slices.Backward(newest) {
			if b, err := a.readBase(ctx, b); !a.ignores(err) {
				return b, err
			}
		}
	}

	return none, nil
}

// readBase reads and verifies the header of a base. b needs only the fields that are in its name.
func (a *Archiver) readBase(ctx context.Context, b archive.Base) (archive.Base, error) {
	name := b.Name(a.cluster())
	body, err := a.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return b, err
	}
	defer body.Close()
	return archive.ReadBase(name, body, a.trustFor(&b))
}

// logEnd is a log object up to which the archived log continues a base without a gap. If First is 0, it stands for the
// base itself.
type logEnd struct {
	archive.Log
	bytes int64 // the size of the log since the base
}

// logAfter follows the log after a base, by the names of its objects alone. It returns the base itself and then the
// furthest ends, in ascending order. There are several, because the last ones may be forged.
func (a *Archiver) logAfter(ctx context.Context, b archive.Base) ([]logEnd, error) {
	ends := []logEnd{{Log: archive.Log{Last: b.Index, TimeMs: b.TimeMs, After: b.Fingerprint}}}
	for o, err := range a.listOwn(ctx, archive.LogPrefix(a.cluster()), archive.LogsAfter(a.cluster(), b.Index)) {
		end := ends[len(ends)-1]
		if l, ok := archive.ParseLog(o.Name); ok && l.First <= end.Last+1 && l.Last > b.Index {
			ends = append(ends, logEnd{l, end.bytes + o.Size})
			if len(ends) > triesMax {
				ends = slices.Delete(ends, 1, 2) // the base stays
			}
			slices.SortFunc(ends, func(a, b logEnd) int { return cmp.Compare(a.Last, b.Last) })
		}

		if err != nil {
			return nil, err
		}
	}

	return ends, nil
}

// signedEnd returns the furthest end of the log that a node has signed. The objects before it are not read, because
// that node has checked in the same way where it continued.
func (a *Archiver) signedEnd(ctx context.Context, b archive.Base) (logEnd, error) {
	ends, err := a.logAfter(ctx, b)
	if err != nil {
		return logEnd{}, err
	}
	for _, end := range slices.Backward(ends[1:]) {
		if err := a.checkHead(ctx, end.Name(a.cluster())); !a.ignores(err) {
			end.TimeMs = cmp.Or(end.TimeMs, b.TimeMs)
			return end, err
		}
	}
	return ends[0], nil
}

// checkHead verifies that a node has written an object.
func (a *Archiver) checkHead(ctx context.Context, name string) error {
	return a.get(ctx, name, func(body io.Reader) error { return archive.CheckHead(name, body, a.Identity.SignerTrust()) })
}

// get passes an object to read.
func (a *Archiver) get(ctx context.Context, name string, read func(io.Reader) error) error {
	body, err := a.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer body.Close()
	return read(body)
}

// ignores reports whether an object is unusable, and logs a warning if so.
func (a *Archiver) ignores(err error) bool {
	if isUnusable(err) {
		a.Logger.Warn("an object in the archive is corrupt or not from a node, and is ignored; check who can write "+
			"to the bucket", "error", err)
	}
	return isUnusable(err)
}

// isUnusable reports whether reading an object again would not help.
func isUnusable(err error) bool {
	return errors.Is(err, archive.ErrCorrupt) || errors.Is(err, archive.ErrUntrusted)
}
