package archiver

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/doubt"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// The search for the newest base looks this many entries back, and then lookFurther times as far, again and again.
const (
	lookBack    = 1 << 16
	lookFurther = 16
)

// triesMax is how many of the newest bases, or log objects, are read to find one that a node has signed.
const triesMax = 16

// survey reads from the bucket where to go on: the newest base, and the end of the log that continues it. With lost,
// segments of that base are missing. Anybody can make a name, so both count only if a node has signed them.
func (a *Archiver) survey(ctx context.Context, lost bool) error {
	var base archive.Base
	var end logEnd
	var inDoubt bool
	err := a.read(ctx, func(ctx context.Context) (err error) {
		if base, err = a.newestBase(ctx); err == nil && base.Index > 0 {
			end, err = a.signedEnd(ctx, base)
		}
		if err == nil && base.Index > 0 {
			inDoubt, err = a.mayBeForeign(ctx, base)
		}
		return err
	})
	if err != nil {
		return err
	}
	p, view := a.current(), a.View()
	p.surveyed, p.broken, p.base, p.baseBytes, p.logBytes = true, false, base, a.storedBytes(), end.bytes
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
	usable := base.Index > 0 && end.Last >= base.From
	if !usable {
		p.skipTo(view)
	} else if err := a.continueLog(ctx, &p, view, end); errors.Is(err, errOtherEntries) {
		inDoubt = true
		p.skipTo(view)
	} else if err != nil {
		return err
	}
	lost = lost || inDoubt // The segments of another cluster have the same IDs, but other records.

	err = a.read(ctx, func(ctx context.Context) error { return a.checkSigners(ctx, new(p), view) })
	if errors.Is(err, errSignerRevoked) {
		a.Logger.Warn("the archive needs a new base", "reason", err)
	} else if err != nil {
		return err
	}
	if whole := a.dropUnshared(&p, view, lost || errors.Is(err, errBaseRevoked)); !usable || !whole || err != nil {
		if base.Index > 0 {
			p.gapFromMs = base.TimeMs
			p.gapToMs = 0
		}
		p.broken, p.resume, p.restorable, p.restorableMs = true, max(view.Applied(), p.uploaded), 0, 0
	}
	a.update(func(own *progress) { *own = p })
	return nil
}

// mayBeForeign reports whether a base may be that of another cluster, although its name does not show it.
func (a *Archiver) mayBeForeign(ctx context.Context, b archive.Base) (bool, error) {
	if b.Writer != 0 {
		return false, nil
	}

	err := a.Guard.MayDelete(ctx)
	if errors.Is(err, doubt.ErrStopped) {
		return true, nil
	}

	return false, err
}

var errOtherEntries = errors.New("the log in the bucket has other entries than this cluster")

// continueLog finds this node's chain at the end of the log in the bucket, and checks that the log has the same.
func (a *Archiver) continueLog(ctx context.Context, p *progress, view *state.View, end logEnd) (err error) {
	p.chain, err = a.chainAt(ctx, view, end.Last)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		a.logGap(end.Last+1, view.Applied())
		p.skipTo(view)
		return nil
	case err == nil && archive.MarkOf(end.Last, p.chain) != end.After:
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

// dropUnshared leaves the segments in p.base that the next base may name, or none with all. It reports whether the
// base is whole, as far as this node knows.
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
	if len(p.base.Segments) < named {
		p.baseBytes = math.MaxUint64
	}
	return whole
}

// newestBase returns the newest base that can be used; Index 0 = there is none. It lists few of the others.
func (a *Archiver) newestBase(ctx context.Context) (none archive.Base, _ error) {
	prefix := archive.BasePrefix(a.cluster())
	from := a.Applied()
	for back := uint64(lookBack); from > 0; back *= lookFurther {
		from -= min(from, back)
		var newest []archive.Base
		for o, err := range a.listOwn(ctx, prefix, archive.Base{Index: from}.Name(a.cluster())) {
			if b, ok := archive.ParseBase(o.Name); ok {
				newest = append(newest[max(len(newest)+1-triesMax, 0):], b)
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

// readBase completes a base of which only the name is known.
func (a *Archiver) readBase(ctx context.Context, b archive.Base) (archive.Base, error) {
	name := b.Name(a.cluster())
	body, err := a.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return b, err
	}
	defer body.Close()
	return archive.ReadBase(name, body, a.trustFor(&b))
}

// logEnd is an object up to which the log in the bucket continues a base. Without First it is the base itself.
type logEnd struct {
	archive.Log
	bytes int64 // since the base
}

// logAfter returns the furthest ends of the log after a base, as the names have them. The last one is the furthest.
func (a *Archiver) logAfter(ctx context.Context, b archive.Base) ([]logEnd, error) {
	ends := []logEnd{{Log: archive.Log{Last: b.Index, TimeMs: b.TimeMs, After: b.Mark}}}
	for o, err := range a.listOwn(ctx, archive.LogPrefix(a.cluster()), archive.LogsAfter(a.cluster(), b.Index)) {
		end := ends[len(ends)-1]
		if l, ok := archive.ParseLog(o.Name); ok && l.First <= end.Last+1 && l.Last > b.Index {
			if ends = append(ends, logEnd{l, end.bytes + o.Size}); len(ends) > triesMax {
				ends = slices.Delete(ends, 1, 2)
			}
			slices.SortFunc(ends, func(a, b logEnd) int { return cmp.Compare(a.Last, b.Last) })
		}

		if err != nil {
			return nil, err
		}
	}

	return ends, nil
}

// signedEnd returns the furthest end that a node has signed. That node has checked its own beginning in the same way.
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

// ignores is isUnusable, and logs that.
func (a *Archiver) ignores(err error) bool {
	if isUnusable(err) {
		a.Logger.Warn("an object in the archive is damaged or not from a node, and is ignored", "error", err)
	}
	return isUnusable(err)
}

// isUnusable reports whether reading an object again would not help.
func isUnusable(err error) bool {
	return errors.Is(err, archive.ErrCorrupt) || errors.Is(err, archive.ErrUntrusted)
}
