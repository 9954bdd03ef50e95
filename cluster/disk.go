package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// CheckSpace says why publishes are refused here, or returns nil. A follower leaves that to the leader. While the disk
// is below its guard and space is being freed, it waits up to 10 s.
func (g *Replica) CheckSpace() error {
	if !g.SingleNode() && !g.node.IsLeader() {
		return nil
	}
	if s := g.reclaimer.AwaitSpace(); s.Full() {
		return fmt.Errorf("%w: the disk of %s has %d of %d MiB free, less than its guard of %d MiB (storage.guard_bytes); "+
			"free space or shorten retention", ErrDiskFull, g.options.NodeID, s.Free>>20, s.Total>>20, s.Guard>>20)
	}
	if g.network.health == nil {
		return nil
	}
	if nodes, tooMany := g.network.health.FullDisks(); tooMany {
		return fmt.Errorf("%w: the disks of %s are below their guards, and the other nodes are no majority; "+
			"free space or shorten retention", ErrDiskFull, nodes)
	}
	return nil
}

// Erase begins to take all deleted and expired records off the disks, and returns the entry with which that begins. A
// node has done it when its figure Erased has reached that index.
func (g *Replica) Erase(ctx context.Context, auth AuthVersion, by string) (index uint64, err error) {
	if err := g.eraser.Room(); err != nil {
		return 0, propose.RejectedBy(fmt.Errorf("%w: node %s: %w", ErrDiskFull, g.options.NodeID, err))
	}
	_, index, err = g.SubmitAndWait(ctx, auth, state.Encode(&state.BeginErase{Compact: true, By: by}))
	return index, err
}

// disk returns what this node tells the leader about its disk.
func (g *Replica) disk() protocol.NodeFull {
	full := g.reclaimer.Full() || g.stuck() != nil && g.reclaimer.Space().Full() || g.refusedEntries() != nil
	_, _, cannotFetch := g.installer.Missing()
	disk := protocol.NodeFull{Full: full, Short: full || cannotFetch != nil || g.reclaimer.Space().Short(),
		SegmentBytes: g.options.SegmentBytes}
	if g.refusedEntries() != nil {
		disk.Refused = g.noRoom.Load().last + 1
	}
	return disk
}

// stuck says why this node cannot write, merge, erase or catch up, or returns nil.
func (g *Replica) stuck() error {
	_, _, cannotFetch := g.installer.Missing()
	_, _, cannotErase := g.eraser.Status()
	return cmp.Or(g.network.divergence.Conflict(), g.lacksKey(), cannotFetch, g.refusedEntries(), g.options.Log.Stuck(),
		cannotErase)
}

const (
	admitBytesMin = 64 << 10 // less in admitWindow is always admitted: it may be the command that frees the disk
	admitWindow   = 50 * time.Millisecond
	admitEvery    = 10 * time.Millisecond
	admitWaitMax  = 2 * time.Second
)

// refusal is why a follower has refused entries, and the end of its log at that time.
type refusal struct {
	err  error
	last uint64
}

// unchecked counts the bytes that were admitted without a look at the disk. A pipeline brings them in small requests.
type unchecked struct {
	mu    sync.Mutex
	since time.Time // Guarded by mu.
	bytes uint64    // Guarded by mu.
}

// add reports whether they are still few. If not, the count begins again.
func (u *unchecked) add(bytes uint64) (few bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bytes >= admitBytesMin || time.Since(u.since) > admitWindow {
		u.since, u.bytes = time.Now(), 0
	}
	u.bytes += bytes
	return u.bytes < admitBytesMin
}

// admit keeps the raft log of a follower from filling its disk. It holds entries back while there is no room for them
// and for those that are not applied yet. Then it refuses them, and the leader sends them again, unless the cluster
// needs this node to commit them: they would block the commands that free the disk.
func (g *Replica) admit(ctx context.Context, request *raft.AppendEntriesRequest) (err error) {
	bytes := uint64(0)
	entries := request.Entries
	for _, e := range entries {
		bytes += uint64(len(e.Data))
	}
	if g.unchecked.add(bytes) || g.node.Running() == nil {
		return nil
	}
	for range admitWaitMax / admitEvery {
		committed := g.node.CommitIndex()
		behind := (committed - min(committed, g.fsm.applied())) * (bytes / uint64(len(entries)))
		if err = g.options.Log.RoomForEntries(bytes + behind/storage.DiskFactor); err == nil {
			return nil
		}
		if !tick.Pause(ctx, admitEvery) {
			break
		}
	}
	if entries[0].Index > request.LeaderCommitIndex {
		return nil
	}
	err = fmt.Errorf("the disk has no room for the entries of the leader; enlarge it, or shorten retention: %w", err)
	g.noRoom.Store(&refusal{err, g.node.Raft().LastIndex()})
	return err
}

// refusedEntries returns the error of admit until the log grows again.
func (g *Replica) refusedEntries() error {
	if r := g.noRoom.Load(); r != nil && r.last == g.node.Raft().LastIndex() {
		return r.err
	}
	return nil
}
