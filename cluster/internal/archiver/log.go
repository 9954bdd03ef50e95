package archiver

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/archive/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	logEvery = time.Second // between two log objects that are not full
	logBytes = 8 << 20     // with which one is full
	logPoll  = 50 * time.Millisecond
)

// logLoop uploads applied entries until ctx ends. It uploads one object at a time, so that the log has no hole.
func (a *Archiver) logLoop(ctx context.Context) {
	for {
		next := a.current().uploaded + 1
		if a.Applied() < next {
			a.update(func(p *progress) { p.idle = true })
			if a.WaitApplied(ctx, next) != nil {
				return
			}
			now := a.NowMs()
			a.update(func(p *progress) { p.idle = false; p.advance(now) })
		}
		began, bytes, full := time.Now(), a.AppliedBytes(), false
		if a.retry(ctx, uploadingLog, retryMax, func() (err error) { full, err = a.putLog(ctx); return err }) != nil {
			return
		}
		for !full && time.Since(began) < logEvery && tick.Pause(ctx, logPoll) {
			full = a.AppliedBytes()-bytes >= logBytes
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// putLog uploads the next entries, and reports whether more were waiting. If the raft log has lost them, a gap begins.
func (a *Archiver) putLog(ctx context.Context) (more bool, err error) {
	p, now, applied := a.current(), a.NowMs(), a.Applied()
	entries, timeMs, size, err := a.readLog(p.uploaded+1, applied)
	if errors.Is(err, raft.ErrLogNotFound) {
		a.Logger.Error("the archive gets a gap: the raft log no longer has the entries that it lacks", "from",
			p.uploaded+1, "to", applied)
		a.update(func(p *progress) { p.breakAt(applied) })
		return false, nil
	} else if err != nil || len(entries) == 0 {
		return false, err
	}
	if timeMs == 0 {
		timeMs = p.uploadedMs
	}
	l, object, err := a.writer().Log(entries, timeMs)
	if err == nil {
		err = a.put(ctx, object, nil)
	}
	if errors.Is(err, bucket.ErrExists) { // if a node has signed it, the name says what it holds
		err = a.read(ctx, func(ctx context.Context) error { return a.checkHead(ctx, object.Name) })
	}
	if err != nil {
		return false, err
	}
	if more = l.Last < applied; more {
		now = timeMs
	}
	a.update(func(p *progress) {
		p.uploaded, p.uploadedMs, p.logBytes = l.Last, timeMs, p.logBytes+size
		p.advance(now)
	})
	return more, nil
}

// readLog reads as many of the entries first to last as fit into an object. timeMs is the last stamp in them, or 0.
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
	// In place of the deleted entry at the sealed point, GetLog returns an empty one.
	oldest, _, err := a.RaftLog.Bounds()
	if err == nil && oldest > first {
		err = raft.ErrLogNotFound
	}
	return entries, timeMs, size, err
}
