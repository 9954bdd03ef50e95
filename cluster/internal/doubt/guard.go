package doubt

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	intervalMax      = 30 * time.Second // between two looks for another cluster, and between two notices
	intervalsPerKeep = 16               // at least
	objectionRounds  = 3                // intervals in which another cluster can object to a resumption
	arrivalWait      = 2 * intervalMax  // in which another cluster finds the first upload of a node
)

// ErrStopped is wrapped by every error that says that nothing may be deleted now.
var ErrStopped = errors.New("nothing is deleted in the bucket")

// ErrNotStopped refuses a resumption.
var ErrNotStopped = errors.New("deletions are not stopped, so there is nothing to resume")

var errResuming = fmt.Errorf("%w for two minutes after deletions were resumed", ErrStopped)

var errArriving = fmt.Errorf("%w in the first minute in which a node leads", ErrStopped)

// Guard decides whether a cluster may delete objects. Many goroutines may use it.
type Guard struct {
	Bucket bucket.Bucket
	Keep   time.Duration // of the archive
	View   func() *state.View
	NowMs  func() int64 // log time
	Logger *slog.Logger

	Propose func(ctx context.Context, cmd []byte) (state.Result, uint64, error)

	arrived atomic.Pointer[time.Time] // when this process first uploaded entries

	mu        sync.Mutex
	evidence  bucket.Object // Guarded by mu. Why this leader is in doubt; without a name, it is not.
	announced time.Time     // Guarded by mu. When the bucket had a notice; zero = not yet.
}

// Interval is how often a leader must look for another cluster.
func (g *Guard) Interval() time.Duration { return min(intervalMax, g.Keep/intervalsPerKeep) }

// Lead looks for notices, and writes them while it is in doubt, until ctx ends.
func (g *Guard) Lead(ctx context.Context) {
	for range tick.NowAndEvery(ctx, g.Interval()) {
		began := time.Now()
		open, _, err := g.readNotices(ctx)
		if err != nil {
			continue // The archiver reports a bucket that fails, and MayDelete allows nothing then.
		}

		if evidence := g.learn(open, began); evidence != "" {
			g.announce(ctx, evidence)
		}
	}
}

// learn takes note of an open notice, or that a listing which began at a time had none. It returns the name of the
// evidence, or "".
func (g *Guard) learn(open bucket.Object, listed time.Time) string {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case open.Name != "" && g.evidenceLocked() == "":
		g.doubtLocked(open)
		g.announced = listed
	case open.Name == "" && !g.announced.IsZero() && g.announced.Before(listed): // Somebody has deleted the notices.
		g.evidence = bucket.Object{}
	}

	return g.evidenceLocked()
}

func (g *Guard) doubtLocked(evidence bucket.Object) {
	g.evidence = evidence
	g.announced = time.Time{}
	g.Logger.Error("deletions in the bucket are stopped", "error", stoppedBy(evidence.Name))
}

func (g *Guard) evidenceLocked() string {
	if g.isSettled(g.evidence) {
		return ""
	}

	return g.evidence.Name
}

// announce writes a notice. Until that has succeeded, only this node's memory has the doubt.
func (g *Guard) announce(ctx context.Context, evidence string) {
	view := g.View()
	if g.Problem() == nil {
		return // A resumption has just come. With a view from before it, the notice is harmless.
	}

	if _, err := g.putNotice(ctx, view, "It has found "+evidence); err != nil {
		return // Lead tries again.
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.announced = time.Now()
}

// Suspect is told of an object under the cluster's ID that its history does not explain. Unless it returns an error,
// MayDelete knows of the object from then on.
func (g *Guard) Suspect(ctx context.Context, o bucket.Object) error {
	if g.isSettled(o) || g.Problem() != nil {
		return nil
	}

	// A deposed leader cannot explain the objects of its successor either, but it cannot commit this empty command. The
	// command also parts the two histories, so that a restore does not take the other one for this one's future.
	if _, _, err := g.Propose(ctx, state.Encode(&state.Trim{})); err != nil {
		return err
	}

	g.mu.Lock()
	g.doubtLocked(o)
	g.mu.Unlock()

	g.announce(ctx, o.Name)
	return nil
}

// MayDelete returns nil if the cluster may delete objects now. Otherwise the error wraps ErrStopped, or is that of the
// bucket. Any node may call it.
func (g *Guard) MayDelete(ctx context.Context) error {
	if err := g.Problem(); err != nil {
		return err
	}

	open, longest, err := g.readNotices(ctx)
	if err != nil {
		return err
	}
	if open.Name != "" {
		return stoppedBy(open.Name)
	}

	if longest > 0 && g.sinceResumption() < objectionRounds*longest {
		return errResuming
	}

	return nil
}

// Uploaded tells the guard that this node has put entries into the archive.
func (g *Guard) Uploaded() { g.arrived.CompareAndSwap(nil, new(time.Now())) }

// MaySweep is MayDelete for the leader. A copy of a cluster that writes nothing finds nothing amiss, so a node that has
// just started first gives the original the time to find it.
func (g *Guard) MaySweep(ctx context.Context) error {
	if arrived := g.arrived.Load(); arrived == nil || time.Since(*arrived) < arrivalWait {
		return errArriving
	}

	return g.MayDelete(ctx)
}

func (g *Guard) sinceResumption() time.Duration {
	return time.Duration(g.NowMs()-g.View().Writers().Resumed.TimeMs) * time.Millisecond
}

// IsAbandoned reports whether an object of another writer may be deleted, as far as MayDelete allows. Like everything
// in the archive it stays for Keep, because it may have the only copy of entries that this cluster has lost.
func (g *Guard) IsAbandoned(o bucket.Object) bool {
	return g.isSettled(o) && g.sinceResumption() > g.Keep
}

// Problem returns why this node is in doubt, or nil. It does not ask the bucket.
func (g *Guard) Problem() error {
	g.mu.Lock()
	defer g.mu.Unlock()

	if evidence := g.evidenceLocked(); evidence != "" {
		return stoppedBy(evidence)
	}

	return nil
}

func stoppedBy(evidence string) error {
	return fmt.Errorf("%w, because another cluster with this ID may use it, or this one was started from an old copy of "+
		"its data folders: see the object %.200q; when only this cluster is left, run: waxwing archive resume",
		ErrStopped, evidence)
}

// Resumption returns the command that ends the doubt, or ErrNotStopped. Any node may call it.
func (g *Guard) Resumption(ctx context.Context, by string) (*state.ResumeDeletions, error) {
	open, _, err := g.readNotices(ctx)
	if err != nil {
		return nil, err
	}
	if open.Name == "" && g.Problem() == nil {
		return nil, ErrNotStopped
	}

	// Only a new object tells the time of the bucket's clock.
	name, err := g.putNotice(ctx, g.View(), "An administrator is about to resume its deletions")
	if err != nil {
		return nil, err
	}

	stored, err := bucket.Stat(ctx, g.Bucket, name)
	if err != nil {
		return nil, err
	}

	return &state.ResumeDeletions{StoredMs: stored.Modified.UnixMilli(), By: by}, nil
}
