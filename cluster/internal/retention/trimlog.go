package retention

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/segment"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// The leader keeps more of the raft log than it needs itself, for followers that are behind: from the end of the
// segments that one of them copies, and from the last entry that one of them has. So they can continue from the log,
// whatever is published meanwhile.
const (
	followerLogBytes    = 2 << 30     // of the log at most, but in any case the log of followerLogSegments
	followerLogSegments = 8           //
	followerLogTime     = time.Minute // since a follower got entries; later it may need segments
)

// LogTrimmer deletes the raft log that sealed segments replace.
type LogTrimmer struct {
	Log          *storage.Log
	RaftLog      *raftlog.Log
	Node         *raftnode.Node
	Pin          *segment.Pin        // of segments that other nodes copy
	Progress     *transport.Progress // of other nodes; nil = single node
	SegmentBytes int64
	Logger       *slog.Logger

	mu     sync.Mutex
	starts map[uint64]uint64 // Guarded by mu. First entries of recent segments, by number.
}

// Trim deletes the raft log covered by the newest sealed segment, except for that segment's own entries and a window.
// The last entry of the segment stays, since raft compares with it (docs/design.md section 8, rule 4).
func (t *LogTrimmer) Trim(h storage.Head) {
	keep := plan.KeepLog(h.From, h.Point.Index, plan.LogWindow)
	if from, ok := t.Log.RepairLogStart(); ok {
		keep = min(keep, max(from, 2)-1) // a damaged segment is filled again from here
	}
	keep = t.keepForFollowers(h, keep)
	err := t.RaftLog.DeleteBefore(keep)
	if err != nil {
		return // the log is closed, or it was reported and the process ends
	}
	t.Logger.Debug("raft log compacted", "first", keep, "sealed", h.Point.Index)
}

// keepForFollowers returns the first entry that the log keeps. Without followers that is keep.
func (t *LogTrimmer) keepForFollowers(h storage.Head, keep uint64) uint64 {
	if t.isSpaceShort() {
		t.Pin.Release()
		return keep
	}
	need := keep
	if first := t.Pin.FirstEntry(); first > 0 {
		need = min(need, first)
	}
	if t.Progress != nil && t.Node.IsLeader() {
		for _, s := range t.Node.Servers() {
			if p := t.Progress.Of(string(s.ID)); p.Match > 0 && time.Since(p.MatchAt) < followerLogTime {
				need = min(need, p.Match)
			}
		}
	}
	need = max(need, min(keep, t.oldest(h)))
	t.Pin.Trim(need) // before the entries go: raft would offer the same segments again and again
	return need
}

// oldest returns the first entry that the log may keep for followers. It remembers where segments began, because they
// may be merged or deleted before a follower has caught up.
func (t *LogTrimmer) oldest(h storage.Head) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.starts == nil {
		t.starts = map[uint64]uint64{}
		li, _ := t.Log.Listing()
		for _, e := range li.Segments {
			t.starts[e.First] = e.From
		}
	}
	t.starts[h.Number] = h.From
	segments := max(followerLogSegments, uint64(followerLogBytes/t.SegmentBytes))
	maps.DeleteFunc(t.starts, func(number, _ uint64) bool { return number+segments <= h.Number })
	return slices.Min(slices.Collect(maps.Values(t.starts)))
}

// isSpaceShort says whether the disk has no room to keep anything for followers. Publishes are refused a little later.
func (t *LogTrimmer) isSpaceShort() bool {
	s := t.Log.Space()
	return s.Free < s.Guard+s.Guard/2
}

// TrimIfSpaceShort deletes what is kept for followers if the disk is short of space. A full disk seals no segments, so
// Trim would not be called.
func (t *LogTrimmer) TrimIfSpaceShort() {
	if h, ok := t.Log.Head(); ok && t.isSpaceShort() {
		t.Trim(h)
	}
}
