package archiver

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A follower asks the leader for the progress of the archive: often while the answer may let it trim its raft log, and
// seldom otherwise.
const (
	askOften  = 2 * time.Second
	askSeldom = 30 * time.Second
)

// progress is what a node knows about the archive. Times are log time, unix ms.
type progress struct {
	surveyed bool // this node leads, and has read the bucket; otherwise the rest may be outdated
	idle     bool // every applied entry is uploaded

	uploaded   uint64 // the entries up to this one are uploaded, or were skipped in a gap
	uploadedMs int64
	chain      timeline.Chain // this node's chain at the entry uploaded
	logBytes   int64          // the size of the log that was uploaded since base
	wanted     uint64         // a base waits for this entry

	lastObject string // the base or log object that this leader has uploaded last

	revocations uint64 // the version of the revocation list at the last check of the signers

	base        archive.Base // the newest base, with only the segments that the next may share; Index 0 if none
	needsBase   bool         // the archived log does not continue base, so new entries cannot be restored
	nextBaseMin uint64       // with needsBase: the lowest index of a base that ends the gap

	baseBytes uint64 // upper bound of the size of the segments of base

	restorable   uint64 // the newest entry that can be restored; 0 = none
	restorableMs int64
	completeMs   int64 // when the archive last lacked nothing

	gapFromMs, gapToMs int64 // the last gap; gapToMs is 0 while it is open
}

// skipTo opens a gap: the entries up to a state are not uploaded. Later ones cannot be restored until there is a base
// at or after that state.
func (p *progress) skipTo(view *state.View) {
	if !p.needsBase && p.restorable > 0 {
		p.gapFromMs = p.restorableMs
		p.gapToMs = 0
	}

	p.needsBase = true
	p.nextBaseMin = view.Applied()
	p.uploaded = view.Applied()
	p.chain = view.Chain()
}

// advance marks the uploaded entries as restorable, provided that they continue a base. completeMs is a time at which
// no later entry existed.
func (p *progress) advance(completeMs int64) {
	if !p.needsBase && p.uploaded >= p.base.From {
		p.restorable = p.uploaded
		p.restorableMs = p.uploadedMs
		p.completeMs = completeMs
	}
}

func (a *Archiver) update(change func(*progress)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.progress)
}

func (a *Archiver) current() progress {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.progress
}

// FirstNeeded returns the first entry that this node should keep in its raft log, because it may have to upload it. A
// nil archiver needs none.
func (a *Archiver) FirstNeeded() uint64 {
	if a == nil {
		return math.MaxUint64
	}
	return a.current().uploaded // the next leader compares this one with the bucket
}

// Status describes the archive if this node leads, or if the leader does not archive. Otherwise, and for a nil
// archiver, it returns nil.
func (a *Archiver) Status() *protocol.ArchiveStatus {
	if a == nil {
		return nil
	}

	now := a.NowMs()
	leads := a.Node.IsLeader()

	problem := a.problems.First(following)
	if leads {
		problem = a.problems.First(leaderJobs...)

		// Stopped deletions need an administrator, so another error must not hide them.
		stopped := a.Guard.Problem()
		if problem == nil {
			problem = stopped
		} else if stopped != nil {
			problem = fmt.Errorf("%w; and %w", problem, stopped)
		}
	} else if problem == nil {
		return nil
	}

	// Read the progress after the problems, so that a job that has just recovered does not show its old progress.
	p := a.current()
	s := &protocol.ArchiveStatus{Restorable: p.restorable, RestorableTime: codec.TimeOf(p.restorableMs),
		Uploaded: p.uploaded, Base: p.base.Index}

	// An idle archive lacks nothing, however old its last upload is.
	if p.completeMs > 0 && (!p.idle || p.needsBase) {
		s.AgeMs = max(now-p.completeMs, 0)
	}

	// A gap is shown until it is older than Keep, after which no restore could reach it anyway.
	if p.gapFromMs > 0 && (p.gapToMs == 0 || p.gapToMs > a.View().ExpiryMs(now, a.Keep)) {
		s.GapFrom, s.GapTo = codec.TimeOf(p.gapFromMs), codec.TimeOf(p.gapToMs)
	}
	if problem != nil {
		s.Error = problem.Error()
	}
	return s
}

// followLoop asks the leader for the progress of the archive, until ctx ends. A follower needs that to keep the entries
// in its raft log that it would have to upload as the next leader.
func (a *Archiver) followLoop(ctx context.Context) {
	var asked time.Time
	for range tick.Every(ctx, askOften) {
		leader := a.Node.Leader().Get().Remote()
		head, _ := a.Log.Head()
		mayTrim := head.Point.Index <= a.FirstNeeded() // the archive does not hold back the raft log
		if leader.ID == "" || mayTrim && time.Since(asked) < askSeldom {
			continue
		}

		answer, err := a.Control.State(ctx, raftnode.Address(leader.ID, leader.Address))
		if err != nil || answer.Figures.Leader != leader.ID {
			continue
		}

		s := answer.Figures.Archive
		now := a.NowMs()
		asked = time.Now()
		if s == nil {
			problem := fmt.Errorf("the leader, %s, does not archive; set archive.url on every node", leader.ID)
			a.problems.Report(ctx, following, problem)
			continue
		}

		a.problems.Report(ctx, following, nil)
		a.update(func(p *progress) {
			if p.surveyed {
				return // this node was elected meanwhile
			}
			*p = progress{uploaded: cmp.Or(s.Uploaded, p.uploaded), completeMs: now - s.AgeMs}
			if answer.Figures.ArchiveSettings == a.SettingsID() { // otherwise the leader may use another bucket
				p.restorable, p.restorableMs = s.Restorable, msOf(s.RestorableTime)
				p.gapFromMs, p.gapToMs = msOf(s.GapFrom), msOf(s.GapTo)
			}
		})
	}
}

// SettingsID is the same on nodes with the same settings. It is empty for a nil archiver.
func (a *Archiver) SettingsID() string {
	if a == nil {
		return ""
	}
	return fmt.Sprintf("%.4x", sha256.Sum256(fmt.Append(nil, a.URL, a.Recipients.Sum(), a.Keep)))
}

// compareLoop checks, until ctx ends, that every other node would continue the same archive if it became the leader.
func (a *Archiver) compareLoop(ctx context.Context) {
	for range tick.Every(ctx, askSeldom) {
		var problem error
		for _, s := range a.Node.Servers() {
			if string(s.ID) == a.Node.ID() {
				continue
			}
			if answer, err := a.Control.State(ctx, s.Address); err == nil && answer.Figures.ArchiveSettings != a.SettingsID() {
				problem = fmt.Errorf("node %s has other archive settings than the leader, or none; give all nodes the same", s.ID)
			} else if err == nil && s.Suffrage == raft.Voter {
				problem = cmp.Or(problem, a.compareBucket(ctx, s))
			}
		}

		a.problems.Report(ctx, comparing, problem)
	}
}

// compareBucket returns an error if a voter does not find this leader's last upload. Equal settings may still lead to a
// copy of the bucket, or to a share that is not mounted.
func (a *Archiver) compareBucket(ctx context.Context, voter raft.Server) error {
	name := a.current().lastObject
	if name == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, askSeldom)
	defer cancel()

	err := a.Control.Find(ctx, voter.Address, []string{name})
	if !errors.Is(err, control.ErrNotFound) {
		return nil // The status shows a node that does not answer.
	}

	return fmt.Errorf("%w; that node or the leader, %s, may have the wrong bucket; compare their archive.url, "+
		"credentials and mounts", err, a.Node.ID())
}

// msOf is the inverse of codec.TimeOf.
func msOf(t time.Time) int64 { return max(t.UnixMilli(), 0) }

// Halted reports whether this node leads, but has not completed a survey of the bucket, and so uploads nothing. It is
// false for a nil archiver.
func (a *Archiver) Halted() bool { return a != nil && a.Node.IsLeader() && !a.current().surveyed }
