package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
)

// enqueueTimeout is how long raft may take to accept an entry.
const enqueueTimeout = 5 * time.Second

// appender writes the commands of the proposal queue to the raft log while this node leads.
type appender struct {
	node    *raftnode.Node
	view    func() *state.View
	clock   *logtime.Clock
	stall   *stallMonitor
	queue   *propose.Queue
	room    *logRoom
	metrics *metrics
	logger  *slog.Logger

	conflict func() error // divergence.Detector.Conflict
}

// check accepts only commands that every node can apply. In a running cluster, every command must pass it.
func (a *appender) check(cmd []byte) error {
	kind := state.CommandKind(cmd)
	if kind == state.CommandRecover {
		return errRecoverRunning
	}

	// A diverged or fenced cluster refuses work on data. Other commands pass, so that admins can repair it.
	if err := cmp.Or(a.conflict(), fenced(a.view())); err != nil && state.ServesClient(cmd) {
		return err
	}
	if a.view().NeedsUpgrade(cmd) {
		return ErrMixedVersions
	}

	if err := state.Check(cmd); err != nil {
		a.logger.Error("a command was not proposed: no node could apply it; report this bug", "kind", kind, "error", err)
		return err
	}
	return nil
}

// append hands commands to raft as one entry. wait returns their replies.
func (a *appender) append(cmds [][]byte) (wait func() []propose.Reply) {
	start := time.Now()
	size := state.EntryHeaderBytes
	for _, cmd := range cmds {
		size += state.CommandOverheadBytes + len(cmd)
	}

	err := a.room.take(size)
	if err != nil {
		rejected := propose.RejectedBy(fmt.Errorf("%w: %w", ErrDiskFull, err))
		return func() []propose.Reply { return propose.Failed(len(cmds), rejected) }
	}

	data := a.view().AppendEntryHeader(make([]byte, 0, size), a.clock.NowMs())
	entry := raft.Log{}
	for _, cmd := range cmds {
		data = state.AppendCommand(data, cmd)

		// The raft log deletes only whole files. Ending the file here lets the erasure delete all earlier entries.
		if state.CommandKind(cmd) == state.CommandBeginErase {
			entry.Extensions = []byte(raftlog.EndsFile)
		}
	}

	entry.Data = data
	a.metrics.commands.Add(float64(len(cmds)))
	a.metrics.queue.Set(float64(a.queue.Bytes()))

	future := a.node.Raft().ApplyLog(entry, enqueueTimeout)

	return func() []propose.Reply {
		defer a.room.release(size)

		// raft would wait for ever for a disk that hangs, so a stall ends the wait.
		if err := raftnode.Await(a.stall.untilStall(), future); err != nil {
			return propose.Failed(len(cmds), outcomeOf(err))
		}
		a.metrics.commit.Observe(time.Since(start).Seconds())
		return repliesOf(future.Response(), len(cmds))
	}
}

// repliesOf converts the state machine's response to an entry with n commands.
func repliesOf(response any, n int) []propose.Reply {
	if err, failed := response.(error); failed {
		return propose.Failed(n, propose.UnknownAfter(fmt.Errorf("%w: %w", ErrFailed, err)))
	}
	entry := response.(applied)
	replies := make([]propose.Reply, n)
	for i := range replies {
		replies[i] = propose.Reply{Result: entry.results[i], Index: entry.index}
	}
	return replies
}

// outcomeOf classifies raft's error for a proposal. Only errors from before raft writes the entry are rejections; after
// any other, the entry may still be committed.
func outcomeOf(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return propose.RejectedBy(ErrNotLeader)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return propose.RejectedBy(ErrOverloaded)
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return propose.RejectedBy(ErrNotLeader)
	case errors.Is(err, raft.ErrLeadershipLost):
		return propose.UnknownAfter(ErrLeadershipLost)
	case errors.Is(err, raft.ErrRaftShutdown):
		return propose.UnknownAfter(ErrShutdown)
	case errors.Is(err, ErrStalled): // raft already has the entry
		return propose.UnknownAfter(ErrStalled)
	}
	return propose.UnknownAfter(fmt.Errorf("%w: %w", ErrFailed, err))
}
