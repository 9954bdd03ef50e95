package cloneguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	intervalMax      = 30 * time.Second // the longest time between two checks for another cluster, or two markers
	intervalsPerKeep = 16               // shortens the interval if Keep is short
	graceIntervals   = 3                // intervals in which another cluster can write a marker after a resume
	firstUploadWait  = 2 * intervalMax  // the time that another cluster gets to find the first upload of a node
)

// ErrStopped is wrapped by every error that says that nothing may be deleted now.
var ErrStopped = errors.New("nothing is deleted in the bucket")

// ErrNotStopped means that there is no conflict for a resume to end.
var ErrNotStopped = errors.New("deletions are not stopped, so there is nothing to resume")

var errResuming = fmt.Errorf("%w for two minutes after deletions were resumed", ErrStopped)

var errJustStarted = fmt.Errorf("%w in the first minute in which a node leads", ErrStopped)

// Guard decides whether a cluster may delete objects. Many goroutines may use it.
type Guard struct {
	Bucket bucket.Bucket
	Keep   time.Duration // how far back the archive can restore
	View   func() *state.View
	NowMs  func() int64 // log time
	Logger *slog.Logger

	Propose func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)

	firstUpload atomic.Pointer[time.Time] // when this process first uploaded entries

	mu        sync.Mutex
	evidence  bucket.Object // Guarded by mu. The object that caused the conflict; its name is empty if there is none.
	announced time.Time     // Guarded by mu. When the bucket was last known to have a marker; zero if not yet.
}

// Interval is how often a leader must look for another cluster.
func (g *Guard) Interval() time.Duration { return min(intervalMax, g.Keep/intervalsPerKeep) }

// Lead looks for markers, and writes them while it has a conflict, until ctx ends.
func (g *Guard) Lead(ctx context.Context) {
	for range tick.NowAndEvery(ctx, g.Interval()) {
		began := time.Now()
		open, _, err := g.readMarkers(ctx)
		if err != nil {
			continue // The archiver reports a bucket that fails, and MayDelete allows nothing then.
		}

		if evidence := g.learn(open, began); evidence != "" {
			g.announce(ctx, evidence)
		}
	}
}

// learn updates the conflict from a listing of the markers that began at the time listed. open is the first marker that
// no resume covers, or the zero value. learn returns the name of the evidence, or "" if there is no conflict.
func (g *Guard) learn(open bucket.Object, listed time.Time) string {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case open.Name != "" && g.evidenceLocked() == "":
		g.stopLocked(open)
		g.announced = listed
	case open.Name == "" && !g.announced.IsZero() && g.announced.Before(listed):
		// There was a marker before the listing began, so somebody has deleted the markers.
		g.evidence = bucket.Object{}
	}

	return g.evidenceLocked()
}

func (g *Guard) stopLocked(evidence bucket.Object) {
	g.evidence = evidence
	g.announced = time.Time{}
	g.Logger.Error("deletions in the bucket are stopped", "error", stoppedBy(evidence.Name))
}

// evidenceLocked returns the name of the evidence, or "" if there is none or a resume covers it.
func (g *Guard) evidenceLocked() string {
	if g.isResolved(g.evidence) {
		return ""
	}

	return g.evidence.Name
}

// announce writes a marker. Until that has succeeded, the conflict exists only in this node's memory.
func (g *Guard) announce(ctx context.Context, evidence string) {
	// Take the view before the check. If a resume comes after the check, the marker has an earlier index, and so does
	// not stop the deletions again.
	view := g.View()
	if g.Problem() == nil {
		return
	}

	if _, err := g.putMarker(ctx, view, "It has found "+evidence); err != nil {
		return // Lead tries again.
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.announced = time.Now()
}

// Suspect reports an object under the cluster's ID that the cluster has not written. Unless Suspect returns an error,
// MayDelete takes the object into account from then on.
func (g *Guard) Suspect(ctx context.Context, o bucket.Object) error {
	if g.isResolved(o) || g.Problem() != nil {
		return nil
	}

	// To a deposed leader, the objects of its successor look foreign, too. But it cannot commit this empty command. The
	// command also makes the two histories differ, so that a restore does not take the other for a continuation of this
	// one.
	if _, _, err := g.Propose(ctx, state.Encode(&state.Trim{})); err != nil {
		return err
	}

	g.mu.Lock()
	g.stopLocked(o)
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

	open, longest, err := g.readMarkers(ctx)
	if err != nil {
		return err
	}
	if open.Name != "" {
		return stoppedBy(open.Name)
	}

	// If the other cluster still runs, it writes a new marker at each of its intervals. Give it time for that.
	if longest > 0 && g.sinceResume() < graceIntervals*longest {
		return errResuming
	}

	return nil
}

// Uploaded tells the guard that this node has put entries into the archive.
func (g *Guard) Uploaded() { g.firstUpload.CompareAndSwap(nil, new(time.Now())) }

// MaySweep is like MayDelete, for the leader's sweeps. If the original cluster is idle, a copy of it finds no foreign
// objects. So after its first upload, a node waits until the original has had time to find that upload.
func (g *Guard) MaySweep(ctx context.Context) error {
	if arrived := g.firstUpload.Load(); arrived == nil || time.Since(*arrived) < firstUploadWait {
		return errJustStarted
	}

	return g.MayDelete(ctx)
}

func (g *Guard) sinceResume() time.Duration {
	return time.Duration(g.NowMs()-g.View().Writers().Resumed.TimeMs) * time.Millisecond
}

// IsAbandoned reports whether a foreign object may be deleted, provided that MayDelete allows deletions. It stays for
// Keep after the resume, because it may have the only copy of entries that this cluster has lost.
func (g *Guard) IsAbandoned(o bucket.Object) bool {
	return g.isResolved(o) && g.sinceResume() > g.Keep
}

// Problem returns why this node has a conflict, or nil. It does not ask the bucket.
func (g *Guard) Problem() error {
	g.mu.Lock()
	defer g.mu.Unlock()

	if evidence := g.evidenceLocked(); evidence != "" {
		return stoppedBy(evidence)
	}

	return nil
}

func stoppedBy(evidence string) error {
	return fmt.Errorf("%w, because another cluster with this ID may use the bucket, or this cluster was started from "+
		"an old copy of its data directories: see the object %.200q; when only this cluster is left, run: "+
		"waxwing archive resume",
		ErrStopped, evidence)
}

// ResumeCommand returns the command that ends the conflict, or ErrNotStopped. Any node may call it.
func (g *Guard) ResumeCommand(ctx context.Context, by string) (*state.ResumeDeletions, error) {
	open, _, err := g.readMarkers(ctx)
	if err != nil {
		return nil, err
	}
	if open.Name == "" && g.Problem() == nil {
		return nil, ErrNotStopped
	}

	// The resume covers all objects up to now, by the bucket's clock. Only a new object tells that time.
	name, err := g.putMarker(ctx, g.View(), "An administrator is about to resume its deletions")
	if err != nil {
		return nil, err
	}

	stored, err := bucket.Stat(ctx, g.Bucket, name)
	if err != nil {
		return nil, err
	}

	return &state.ResumeDeletions{StoredMs: stored.Modified.UnixMilli(), By: by}, nil
}
