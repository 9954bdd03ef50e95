package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// The search for the newest base looks this many entries back, and then lookFurther times as far, again and again.
const (
	lookBack    = 1 << 16
	lookFurther = 16
)

var errOtherWriter = errors.New("another cluster with this ID writes to the archive, or this one was started from an " +
	"old copy of its data folders; nothing is uploaded or deleted: give one of them another archive.url")

// survey reads from the bucket where to go on: the newest base, and the end of the log that continues it. With damaged,
// a segment of that base is missing.
func (a *Archiver) survey(ctx context.Context, damaged bool) error {
	var found struct {
		base     archive.Base
		end      logEnd
		unusable error
	}
	err := a.read(ctx, func(ctx context.Context) (err error) {
		if found.base, err = a.newestBase(ctx); err != nil || found.base.Index == 0 {
			return err
		}
		if found.end, err = a.logAfter(ctx, found.base); err != nil {
			return err
		}
		whole, err := a.readBase(ctx, found.base)
		if isUnusable(err) {
			found.unusable = err
			return nil
		}
		found.base = whole
		return err
	})
	if err != nil {
		return err
	}
	base, end := found.base, found.end
	if found.unusable != nil {
		a.Logger.Warn("the newest base of the archive cannot be used; another is written", "error", found.unusable)
		damaged = true
	}
	// A base of the last leader may still arrive, and lack the segments that were merged away. No later one may name them.
	layout, applied := a.View().Layout().Segments, a.Applied()
	base.Segments = slices.DeleteFunc(base.Segments, func(s archive.Segment) bool {
		return damaged || !slices.Contains(layout, s.ID)
	})
	a.update(func(p *progress) {
		p.surveyed, p.broken, p.base, p.logBytes = true, false, base, end.bytes
		if base.Index > 0 {
			p.uploaded, p.uploadedMs, p.gapFromMs, p.gapToMs = end.index, end.timeMs, base.GapFromMs, base.GapToMs
			p.restorable, p.restorableMs, p.completeMs = end.index, end.timeMs, end.timeMs
		}
		if damaged = damaged || end.index < base.From; damaged && base.Index > 0 {
			p.restorable, p.restorableMs = base.From, base.TimeMs
		}
		if base.Index == 0 || damaged {
			p.breakAt(applied)
			p.restorable, p.restorableMs = 0, 0
		}
	})
	return nil
}

// newestBase returns what the name of the newest base says; Index 0 = there is none. It lists few of the others.
func (a *Archiver) newestBase(ctx context.Context) (newest archive.Base, _ error) {
	prefix, from := archive.BasePrefix(a.cluster()), a.Applied()
	for back := uint64(lookBack); newest.Index == 0 && from > 0; back *= lookFurther {
		from -= min(from, back)
		for o, err := range a.Bucket.List(ctx, prefix, archive.Base{Index: from}.Name(a.cluster())) {
			if err != nil {
				return newest, err
			}
			if b, ok := archive.ParseBase(o.Name); ok && a.isForeign(b.From, b.TimeMs, false) {
				if err := a.otherWriter(ctx, o.Name); err != nil {
					return newest, err
				}
			} else if ok {
				newest = b
			}
		}
	}
	return newest, nil
}

// readBase completes a base of which only the name is known.
func (a *Archiver) readBase(ctx context.Context, b archive.Base) (archive.Base, error) {
	name := b.Name(a.cluster())
	body, err := a.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return b, err
	}
	defer body.Close()
	return archive.ReadBase(name, body, a.Identity.SignerTrust())
}

// logEnd is how far the log in the bucket continues a base.
type logEnd struct {
	index         uint64
	timeMs, bytes int64
}

func (a *Archiver) logAfter(ctx context.Context, b archive.Base) (logEnd, error) {
	end := logEnd{index: b.Index, timeMs: b.TimeMs}
	for o, err := range a.Bucket.List(ctx, archive.LogPrefix(a.cluster()), archive.LogsAfter(a.cluster(), b.Index)) {
		switch l, ok := archive.ParseLog(o.Name); {
		case err != nil:
			return end, err
		case !ok:
		case a.isForeign(l.Last, l.TimeMs, true):
			if err := a.otherWriter(ctx, o.Name); err != nil {
				return end, err
			}
		case l.First <= end.index+1 && l.Last > end.index:
			end = logEnd{l.Last, cmp.Or(l.TimeMs, end.timeMs), end.bytes + o.Size}
		}
	}
	return end, nil
}

// isForeign reports whether an entry is not of this node's log. A leader has applied all that earlier ones uploaded.
// With stamped, timeMs is the entry's own stamp, which is compared if the entry is still here.
func (a *Archiver) isForeign(index uint64, timeMs int64, stamped bool) bool {
	var l raft.Log
	if index > a.Applied() {
		return true
	} else if !stamped || a.RaftLog.GetLog(index, &l) != nil || l.Type != raft.LogCommand {
		return false
	}
	own := state.EntryTimeMs(l.Data)
	return own > 0 && own != timeMs
}

// otherWriter returns the error for a foreign name, or nil if no node has signed the object: anybody can make a name.
func (a *Archiver) otherWriter(ctx context.Context, name string) error {
	body, err := a.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer body.Close()
	if err = archive.CheckHead(name, body, a.Identity.SignerTrust()); isUnusable(err) {
		a.Logger.Warn("an object in the archive is not from a node, and is ignored", "error", err)
		return nil
	}
	return cmp.Or(err, fmt.Errorf("%s is not of this log: %w", name, errOtherWriter))
}

// isUnusable reports whether reading an object again would not help.
func isUnusable(err error) bool {
	return errors.Is(err, archive.ErrCorrupt) || errors.Is(err, archive.ErrUntrusted)
}
