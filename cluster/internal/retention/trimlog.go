package retention

import (
	"cmp"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// The leader keeps more of the raft log than it needs itself, for followers that are behind: from the end of the
// segments that one of them copies, and from the last entry that one of them has. So they can continue from the log,
// whatever is published meanwhile. Within the same limits, every node keeps the entries that the archive lacks.
const (
	// The log that is kept for others is limited to followerLogBytes or to followerLogSegments segments, whichever is
	// more. It never takes more than an eighth of the disk.
	followerLogBytes       = 2 << 30
	followerLogSegments    = 8
	followerLogDiskDivisor = 8

	followerLogTime   = time.Minute      // nothing is kept for a follower that has got no entries for this long
	followerEraseTime = 15 * time.Second // the same, for entries that must be erased
	followerShortTime = 15 * time.Second // on a short disk, nothing is kept for a copy that has paused for this long
	standbyEraseTime  = 15 * time.Second // how long a round of erasure keeps entries for a standby
)

// LogTrimmer deletes the raft log that sealed segments replace.
type LogTrimmer struct {
	Log      *storage.Log
	RaftLog  *raftlog.Log
	Node     *raftnode.Node
	Pin      *segmentsync.Pin    // protects the segments that other nodes copy
	Progress *transport.Progress // nil on a single node

	Unarchived func() uint64 // archiver.Archiver.FirstNeeded
}

// Trim deletes the raft log covered by the newest sealed segment, except for that segment's own entries and a window.
// The last entry of the segment stays, since raft compares with it (docs/internals/storage.md, rule 4).
func (t *LogTrimmer) Trim(h storage.Head) {
	space := t.Log.Space()
	if space.Short() {
		// A copy keeps its segments and its entries until the disk is halfway from short to full, or it would start again.
		if space.Free < space.Guard+space.Guard/4 {
			t.Pin.Release()
		}
		t.Pin.ReleaseIdle(followerShortTime, nobody)
		t.deleteBefore(cmp.Or(t.Pin.FirstEntry(), math.MaxUint64))
		return
	}

	keep := t.keepForFollowers(plan.KeepLog(h.From, h.Point.Index, plan.LogWindow), followerLogTime, nobody)
	t.deleteBefore(max(min(keep, t.Unarchived()), t.RaftLog.FirstWithin(t.keptBytesMax(space))))
}

// keptBytesMax returns how much of the log may be kept for followers and for the archive.
func (t *LogTrimmer) keptBytesMax(space storage.Space) int64 {
	return min(max(followerLogBytes, followerLogSegments*t.Log.SegmentBytes()), int64(space.Total/followerLogDiskDivisor))
}

// LastAtRisk returns the last entry that Trim may soon delete even if the archive lacks it, or 0. It leaves half of the
// space to the writes that go on meanwhile.
func (t *LogTrimmer) LastAtRisk() uint64 {
	space := t.Log.Space()
	safeBytes := min(t.keptBytesMax(space), int64(space.Room()/storage.DiskFactor)) / 2

	return max(t.RaftLog.FirstWithin(safeBytes), 1) - 1
}

// trimErased deletes the entries up to index, except those that a node needs which is catching up right now. Nodes that
// ignore selects do not count. Unless late is set, it also keeps the entries that the archive lacks. It reports whether
// the entries are deleted, and whether their files are gone too.
func (t *LogTrimmer) trimErased(index uint64, late bool, ignore func(node string) bool) (deleted, gone bool) {
	t.Pin.ReleaseIdle(followerEraseTime, ignore)
	keep := t.keepForFollowers(index+1, followerEraseTime, ignore)
	if !late {
		keep = min(keep, t.Unarchived())
	}
	t.deleteBefore(keep)

	first, _, err := t.RaftLog.Bounds()
	deleted = err == nil && (first == 0 || first > index)
	return deleted, deleted && (first == 0 || t.RaftLog.FirstWithin(math.MaxInt64) > index)
}

// TrimAll deletes all entries that this node does not need itself. A follower that lacks them gets segments.
func (t *LogTrimmer) TrimAll() { t.deleteBefore(math.MaxUint64) }

// deleteBefore deletes the entries before keep, as far as this node does not need them itself.
func (t *LogTrimmer) deleteBefore(keep uint64) {
	h, ok := t.Log.Head()
	if !ok {
		return
	}

	keep = min(keep, plan.KeepLog(h.From, h.Point.Index, 0))
	if from, ok := t.Log.Scrubber.RepairLogStart(); ok {
		keep = min(keep, max(from, 2)-1) // a damaged segment is filled again from here
	}

	t.Pin.Trim(keep)                 // before the entries go: raft would offer the same segments again and again
	_ = t.RaftLog.DeleteBefore(keep) // the log is closed, or the error was reported and the process ends
}

// keepForFollowers lowers keep to the first entry that another node needs. It considers nodes that are copying
// segments, and followers that have got entries within the given time.
func (t *LogTrimmer) keepForFollowers(keep uint64, within time.Duration, ignore func(node string) bool) uint64 {
	if first := t.Pin.FirstEntry(); first > 0 {
		keep = min(keep, first)
	}
	if t.Progress != nil && t.Node.IsLeader() {
		for _, s := range t.Node.Servers() {
			p := t.Progress.Of(string(s.ID))
			idle := min(time.Since(p.MatchAt), time.Since(p.ReceivedAt))
			if p.Match > 0 && idle < within && !ignore(string(s.ID)) {
				keep = min(keep, p.Match)
			}
		}
	}
	return keep
}

func nobody(string) bool { return false }
