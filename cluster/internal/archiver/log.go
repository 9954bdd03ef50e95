package archiver

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	logBytes = 8 << 20 // the size at which a log object is full
	logPoll  = 50 * time.Millisecond
)

// logLoop uploads applied entries until ctx ends or the bucket needs a survey. It uploads one object at a time, so that
// the archived log has no gap.
func (a *Archiver) logLoop(ctx context.Context) error {
	var began time.Time       // when the last upload began
	bytes := a.AppliedBytes() // at that time
	more := false             // the last object had no room for all entries

	for {
		if next := a.current().uploaded + 1; a.Applied() < next {
			a.update(func(p *progress) { p.idle = true })
			if err := a.WaitApplied(ctx, next); err != nil {
				return err
			}

			// The archive was complete until now, so the idle time does not count towards its age.
			now := a.NowMs()
			a.update(func(p *progress) {
				p.idle = false
				p.advance(now)
			})
		}

		// Collect entries to save requests, until the interval is over, an object is full, or something waits for them.
		for !more && time.Since(began) < a.UploadEvery && a.AppliedBytes()-bytes < logBytes && !a.logAwaited() {
			if !tick.Pause(ctx, logPoll) {
				return context.Cause(ctx)
			}
		}

		began, bytes = time.Now(), a.AppliedBytes()
		err := a.retry(ctx, uploadingLog, retryMax, func() (err error) { more, err = a.putLog(ctx); return err })
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return err
		}
	}
}

// logAwaited reports whether a base waits for the next entries, or whether they keep the raft log from being trimmed.
func (a *Archiver) logAwaited() bool {
	p := a.current()
	head, _ := a.Log.Head()
	return p.uploaded < max(p.wanted, head.Point.Index)
}

// putLog uploads the next entries, and reports whether more were waiting. If the raft log has lost them, it skips to
// the present without an error. That opens a gap: later entries cannot be restored until there is a new base.
func (a *Archiver) putLog(ctx context.Context) (more bool, err error) {
	p := a.current()
	now := a.NowMs()
	applied := a.Applied()
	view := a.View() // read after applied, so it has every revocation up to there

	// Once a revocation is uploaded, a restore refuses the objects of that signer. Check them first, so that the status
	// never promises a restore that would fail.
	if view.RevocationVersion() != p.revocations {
		if err := a.read(ctx, func(ctx context.Context) error { return a.checkSigners(ctx, &p, view) }); err != nil {
			return false, err
		}
		a.update(func(p *progress) { p.revocations = view.RevocationVersion() })
	}

	entries, timeMs, size, err := a.readLog(p.uploaded+1, applied)
	if errors.Is(err, raft.ErrLogNotFound) {
		a.logGap(p.uploaded+1, view.Applied())
		a.update(func(p *progress) { p.skipTo(view) })
		return false, nil
	} else if err != nil || len(entries) == 0 {
		return false, err
	}

	// Raft's own entries have no time.
	if timeMs == 0 {
		timeMs = p.uploadedMs
	}

	l, object, err := a.writer().Log(entries, timeMs, p.chain)
	if err == nil {
		err = a.put(ctx, object, nil)
	}

	// An earlier attempt has stored the object, or somebody has forged its name. If a node has signed it, the name
	// guarantees its content.
	if errors.Is(err, bucket.ErrExists) {
		err = a.read(ctx, func(ctx context.Context) error { return a.checkHead(ctx, object.Name) })
	}
	if err != nil {
		return false, err
	}

	// If entries are left, the archive is complete only up to the time of the last uploaded one.
	more = l.Last < applied
	if more {
		now = timeMs
	}

	a.Guard.Uploaded()
	chain := extend(p.chain, entries)
	a.update(func(p *progress) {
		p.uploaded = l.Last
		p.uploadedMs = timeMs
		p.chain = chain
		p.logBytes += size
		p.lastObject = object.Name
		p.advance(now)
	})

	return more, nil
}

func (a *Archiver) logGap(from, to uint64) {
	a.Logger.Error("the archive gets a gap: entries left the Raft log before they were uploaded; times within the gap "+
		"cannot be restored; the leader ends it by itself with a new base (full backup); if uploads "+
		"fail, see docs/runbooks/archive.md", "from", from, "to", to)
}

// extend adds entries to a chain.
func extend(chain timeline.Chain, entries []archive.Entry) timeline.Chain {
	for i := range entries {
		chain = entries[i].Extend(chain)
	}
	return chain
}

// chainAt returns the chain of a state as it was at an earlier entry. The chain is a sum, so it subtracts the entries
// since then, which the raft log must still have.
func (a *Archiver) chainAt(ctx context.Context, view *state.View, index uint64) (timeline.Chain, error) {
	chain := view.Chain()
	for index < view.Applied() {
		entries, _, _, err := a.readLog(index+1, view.Applied())
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return 0, err
		}
		chain -= extend(0, entries)
		index += uint64(len(entries))
	}
	return chain, nil
}

// readLog reads as many of the entries first to last as fit into an object. timeMs is the time of the last command
// among them, or 0.
func (a *Archiver) readLog(first, last uint64) (entries []archive.Entry, timeMs, size int64, _ error) {
	for index := first; index <= last && size < logBytes && len(entries) < archive.LogEntriesMax; index++ {
		var l raft.Log
		if err := a.RaftLog.GetLog(index, &l); err != nil {
			return nil, 0, 0, err
		}
		if ms := state.EntryTimeMs(l.Data); ms > 0 && l.Type == raft.LogCommand {
			timeMs = ms
		}

		entries = append(entries, archive.Entry{Index: index, Term: l.Term, Type: uint8(l.Type), Skipped: a.Skipped(&l),
			Data: l.Data})
		size += int64(len(l.Data))
	}

	// GetLog returns an empty entry instead of an error for the deleted entry at the sealed point. That must not be
	// archived, so check that the log really has the first entry.
	oldest, _, err := a.RaftLog.Bounds()
	if err == nil && oldest > first {
		err = raft.ErrLogNotFound
	}
	return entries, timeMs, size, err
}
