package archiver

import (
	"context"
	"errors"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// An object under the cluster's ID is foreign if the raft index and the writer ID in its name do not fit the cluster's
// history. Signatures cannot show that: a copy of the cluster may have the same certificates, and the cluster may have
// replaced its own.

// beginWriter commits a random writer ID for the objects of this term.
func (a *Archiver) beginWriter(ctx context.Context) error {
	cmd := state.Encode(&state.BeginWriter{ID: 1 + rand.N[tierstate.WriterID](math.MaxUint32)})
	_, index, err := a.Propose(ctx, cmd)
	if err != nil {
		return err
	}

	return a.WaitApplied(ctx, index)
}

// origin says where an object is from.
type origin int

const (
	ownHistory   origin = iota // written by this cluster
	otherHistory               // named like an object of the archive, but not written by this cluster
	notArchive                 // any other name
)

// originOf classifies an object by its name.
func (a *Archiver) originOf(name string) origin {
	var index uint64
	if l, ok := archive.ParseLog(name); ok {
		if a.hasOtherTime(l) {
			return otherHistory
		}
		index = l.Last
	} else if b, ok := archive.ParseBase(name); ok {
		index = b.From
	} else if _, at, ok := archive.ParseSegment(name); ok {
		index = at
	} else {
		return notArchive
	}

	// A leader has applied every entry that earlier leaders have uploaded, so a higher index is from another history.
	// Names take their index from either source: the view is ahead during a batch, and behind after raft's own entries.
	view := a.View()
	_, writer := archive.CutWriter(name)
	if index > max(a.Applied(), view.Applied()) || !view.Writers().Explains(writer, index) {
		return otherHistory
	}

	return ownHistory
}

// hasOtherTime compares the time of an object's last entry with the raft log, if that still has the entry. This finds
// a copy that has the same writer ID: in cluster version 1, or if the memory of a node was copied, too.
func (a *Archiver) hasOtherTime(object archive.Log) bool {
	var l raft.Log
	if a.RaftLog.GetLog(object.Last, &l) != nil || l.Type != raft.LogCommand {
		return false
	}

	own := state.EntryTimeMs(l.Data)
	return own > 0 && own != object.TimeMs
}

// listOwn is Bucket.List without the foreign objects, which it reports to the guard.
func (a *Archiver) listOwn(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		for o, err := range a.Bucket.List(ctx, prefix, after) {
			if err == nil && a.originOf(o.Name) != ownHistory {
				err = a.Guard.Suspect(ctx, o)
				if err == nil {
					continue
				}
			}

			if !yield(o, err) || err != nil {
				return
			}
		}
	}
}

// watchLoop looks for foreign objects after the end of the archived log, until ctx ends. That is where a copy of an
// idle cluster writes first.
func (a *Archiver) watchLoop(ctx context.Context) {
	for range tick.Every(ctx, a.Guard.Interval()) {
		_ = a.inspectEnd(ctx) // The sweep reports a bucket that fails.
	}
}

// inspectEnd reports the foreign ones among the first objects after the end of the log. It does not list all, because
// an abandoned copy may have left very many.
func (a *Archiver) inspectEnd(ctx context.Context) error {
	end := archive.Log{First: a.current().uploaded}.Name(a.cluster())
	left := 100

	for o, err := range a.Bucket.List(ctx, archive.LogPrefix(a.cluster()), end) {
		if err == nil && a.originOf(o.Name) != ownHistory {
			err = a.Guard.Suspect(ctx, o)
		}

		left--
		if err != nil || left == 0 {
			return err
		}
	}

	return nil
}

// Inspect looks for foreign objects in the archive, where a running copy of the cluster must leave some: among the
// bases, and in the log after the newest one. It reports them to the guard. Only the leader may call it.
func (a *Archiver) Inspect(ctx context.Context) error {
	if err := a.inspectFolder(ctx, ""); err != nil {
		return err
	}

	_, err := a.logAfter(ctx, a.current().base)
	return err
}

// inspectFolder reports the foreign objects in the cluster's folder, from a name on. To save requests, it checks only
// the first object in each of the subfolders that may be large.
func (a *Archiver) inspectFolder(ctx context.Context, after string) error {
	cluster := a.cluster()
	large := []string{cloneguard.Prefix(cluster), archive.LogPrefix(cluster), archive.SegmentPrefix(cluster)}

	for o, err := range a.Bucket.List(ctx, cluster+"/", after) {
		if err == nil && a.originOf(o.Name) != ownHistory {
			err = a.Guard.Suspect(ctx, o)
		}
		if err != nil {
			return err
		}

		// Skip the rest of a large subfolder: 0x7f sorts after every printable character.
		for _, prefix := range large {
			if end := prefix + "\x7f"; strings.HasPrefix(o.Name, prefix) && o.Name < end {
				return a.inspectFolder(ctx, end)
			}
		}
	}

	return nil
}

// deleteAbandoned deletes the archive of a copy that an administrator has declared gone. The markers go last, so that
// they trigger the next attempt if this one is interrupted.
func (a *Archiver) deleteAbandoned(ctx context.Context) error {
	cluster := a.cluster()
	markers, err := a.listAbandoned(ctx, cloneguard.Prefix(cluster), notArchive)
	if err != nil || len(markers) == 0 {
		return err
	}

	for _, prefix := range []string{archive.BasePrefix(cluster), archive.LogPrefix(cluster),
		archive.SegmentPrefix(cluster)} {
		names, err := a.listAbandoned(ctx, prefix, otherHistory)
		if err != nil {
			return err
		}

		// Delete the newest first. If the end of the other history outlasted its beginning, a restore would take it for the
		// continuation of this one.
		slices.Reverse(names)
		if err := a.deleteAll(ctx, names); err != nil {
			return unlessLocked(err)
		}
	}

	return unlessLocked(a.deleteAll(ctx, markers))
}

// listAbandoned returns the objects with a prefix and an origin that the guard considers abandoned.
func (a *Archiver) listAbandoned(ctx context.Context, prefix string, from origin) (names []string, _ error) {
	if a.View().Writers().Resumed.Index == 0 {
		return nil, nil
	}

	for o, err := range a.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		if a.Guard.IsAbandoned(o) && a.originOf(o.Name) == from {
			names = append(names, o.Name)
		}
	}

	return names, nil
}

func (a *Archiver) deleteAll(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := a.delete(ctx, name); err != nil {
			return err
		}
	}

	return nil
}

// delete deletes an object, unless a conflict has arisen since the sweep began.
func (a *Archiver) delete(ctx context.Context, name string) error {
	if err := a.Guard.Problem(); err != nil {
		return err
	}

	return a.Bucket.Delete(ctx, name)
}

func unlessLocked(err error) error {
	if errors.Is(err, bucket.ErrLocked) {
		return nil
	}

	return err
}
