package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Space returns the space of this node's disk, less what the queued commands will take.
func (r *Replica) Space() storage.Space { return r.reclaimer.Space() }

// CheckSpace returns an error if publishes must be refused for lack of disk space. On a follower it returns nil,
// because the leader decides. While the disk is below its guard and space is being freed, it waits up to 10 s.
func (r *Replica) CheckSpace() error {
	if !r.SingleNode() && !r.node.IsLeader() {
		return nil
	}
	if s := r.reclaimer.AwaitSpace(); s.Full() {
		return fmt.Errorf("%w: the disk of %s has %d of %d MiB free, less than its guard of %d MiB (storage.guard_bytes); "+
			"free space or shorten retention", ErrDiskFull, r.options.NodeID, s.Free>>20, s.Total>>20, s.Guard>>20)
	}
	if r.network.health == nil {
		return nil
	}

	if nodes, tooMany := r.network.health.FullDisks(); tooMany {
		return fmt.Errorf("%w: the disks of %s have less free space than storage.guard_bytes, and the other nodes are not "+
			"a majority; free space or shorten retention", ErrDiskFull, nodes)
	}
	return nil
}

// SetQuotaCheck registers a function that reports whether a storage quota of a topic is full. The leader then frees the
// space of finished jobs in such a queue early.
func (r *Replica) SetQuotaCheck(isFull func(topic.Name) bool) { r.quotaCheck.Store(&isFull) }

func (r *Replica) hasFullQuota(name topic.Name) bool {
	isFull := r.quotaCheck.Load()
	return isFull != nil && (*isFull)(name)
}

// Erase starts removing all deleted and expired records from the disks, and returns the index of its command. A node
// has finished once protocol.NodeFigures.Erased has reached that index.
func (r *Replica) Erase(ctx context.Context, auth AuthVersion, by string) (index uint64, err error) {
	if err := r.eraser.Room(); err != nil {
		return 0, propose.RejectedBy(fmt.Errorf("%w: node %s: %w", ErrDiskFull, r.options.NodeID, err))
	}
	_, index, err = r.SubmitAndWait(ctx, auth, state.Encode(&state.BeginErase{Compact: true, By: by}))
	return index, err
}

// disk returns what this node tells the leader about its disk.
func (r *Replica) disk() protocol.NodeFull {
	full := r.reclaimer.Full() || r.stuck() != nil && r.reclaimer.Space().Full() || r.refusedEntries() != nil
	_, _, cannotFetch := r.installer.Missing()
	disk := protocol.NodeFull{Full: full, Short: full || cannotFetch != nil || r.reclaimer.Space().Short(),
		SegmentBytes: r.options.SegmentBytes}
	if r.refusedEntries() != nil {
		disk.Refused = r.noRoom.Load().last + 1
	}
	return disk
}

// stuck says why this node cannot write, merge, erase or catch up, or returns nil.
func (r *Replica) stuck() error {
	_, _, cannotFetch := r.installer.Missing()
	_, _, cannotErase := r.eraser.Status()
	return cmp.Or(r.network.divergence.Conflict(), r.lacksKey(), cannotFetch, r.refusedEntries(), r.room.err(),
		r.options.Log.Stuck(), cannotErase)
}

// Blocked returns an error while a full disk keeps this node from applying committed entries. Reads wait for those
// entries, so the node is not ready.
func (r *Replica) Blocked() error {
	if _, _, cannotFetch := r.installer.Missing(); durable.IsDiskFull(cannotFetch) {
		return cannotFetch
	}
	return cmp.Or(r.refusedEntries(), r.options.Log.Blocked())
}

const (
	// admitBytesMin is how much may arrive within admitWindow before the disk is checked. Small entries are always
	// admitted, because they may carry the command that frees the disk.
	admitBytesMin = 64 << 10
	admitWindow   = 50 * time.Millisecond

	admitEvery   = 10 * time.Millisecond // interval between checks while the disk has no room
	admitWaitMax = 2 * time.Second       // how long entries wait for room
)

// refusal is why a follower has refused entries, and the end of its log at that time.
type refusal struct {
	err  error
	last uint64
}

// uncheckedBytes counts the bytes of entries that were admitted without checking the disk. They are summed over a time
// window, because pipelined replication delivers many bytes in small requests.
type uncheckedBytes struct {
	mu    sync.Mutex
	since time.Time // Guarded by mu.
	bytes uint64    // Guarded by mu.
}

// add counts more bytes, and reports whether the sum is still below admitBytesMin. The sum starts again from zero after
// it has reached that limit, or after admitWindow.
func (u *uncheckedBytes) add(bytes uint64) (few bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bytes >= admitBytesMin || time.Since(u.since) > admitWindow {
		u.since, u.bytes = time.Now(), 0
	}
	u.bytes += bytes
	return u.bytes < admitBytesMin
}

// admit keeps the raft log of a follower from filling its disk. It delays the leader's request for up to admitWaitMax
// while the disk has no room. After that it returns an error, and the leader sends the entries again later.
func (r *Replica) admit(ctx context.Context, request *raft.AppendEntriesRequest) (err error) {
	bytes := uint64(0)
	entries := request.Entries
	for _, e := range entries {
		bytes += uint64(len(e.Data))
	}

	if r.node.Running() == nil {
		return nil
	}

	// The entries that begin a term always pass, because a new leader serves no reads until they are committed.
	if bytes > 0 {
		if err := r.log.CheckRoom(len(entries), int(bytes)); err != nil {
			r.noRoom.Store(&refusal{err, r.node.Raft().LastIndex()})
			return err
		}
	}

	if r.unchecked.add(bytes) {
		return nil
	}

	for range admitWaitMax / admitEvery {
		// Entries that are committed but not applied will need space in a segment, too. Their size is estimated from the
		// average entry of this request. They are in the raft log already, so they count only in part.
		committed := r.node.CommitIndex()
		behind := (committed - min(committed, r.fsm.applied())) * (bytes / uint64(len(entries)))
		if err = r.options.Log.RoomForEntries(bytes + behind/storage.DiskFactor); err == nil {
			return nil
		}
		if !tick.Pause(ctx, admitEvery) {
			break
		}
	}

	// The cluster has not committed these entries without this node, so it may need this node for a majority. Refusing
	// them would also block the commands that free the disk.
	if entries[0].Index > request.LeaderCommitIndex {
		return nil
	}

	err = fmt.Errorf("the disk has no room for the entries of the leader; enlarge it, or shorten retention: %w", err)
	r.noRoom.Store(&refusal{err, r.node.Raft().LastIndex()})
	return err
}

// logRoom is admit for the leader: it refuses the commands that its Raft log has no room for.
type logRoom struct {
	log              *raftlog.Log
	entries, pending atomic.Int64 // the entries that Raft may not have written yet, and their bytes
	refused          atomic.Int64 // the bytes that were refused last; 0 once there is room for them
}

// take counts an entry until release is called, or returns an error if it may not fit.
func (l *logRoom) take(bytes int) error {
	entries := l.entries.Add(1)
	pending := l.pending.Add(int64(bytes))
	err := l.log.CheckRoom(int(entries), int(pending))
	if err != nil {
		l.release(bytes)
		l.refused.Store(pending)
	}
	return err
}

func (l *logRoom) release(bytes int) {
	l.entries.Add(-1)
	l.pending.Add(-int64(bytes))
}

// err returns the error of take for as long as it would refuse the same entry.
func (l *logRoom) err() error {
	bytes := l.refused.Load()
	if bytes == 0 {
		return nil
	}

	err := l.log.CheckRoom(1, int(bytes))
	if err == nil {
		l.refused.CompareAndSwap(bytes, 0)
	}
	return err
}

// refusedEntries returns the error of admit until the log grows again.
func (r *Replica) refusedEntries() error {
	if refusal := r.noRoom.Load(); refusal != nil && refusal.last == r.node.Raft().LastIndex() {
		return refusal.err
	}
	return nil
}
