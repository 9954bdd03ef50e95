package propose

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// commitLoop takes commands to the log of this node while it leads. raft refuses them during a transfer of leadership,
// which may fail; so they are offered again.
func (q *Queue) commitLoop(ctx context.Context) {
	for ; ctx.Err() == nil; tick.Pause(ctx, retryPause) {
		if l := q.options.Leader.Get(); l.Ready {
			q.commit(ctx, l)
		}
	}
}

// commit appends batches for one turn, and answers them in log order.
func (q *Queue) commit(ctx context.Context, l leader.Info) {
	q.takeTurn()
	defer q.endTurn()

	// The channel has room for every batch that may be in flight, so sending never blocks.
	pending := make(chan func() []Reply, fullInFlightMax+stepsMax)
	var replies sync.WaitGroup
	replies.Go(func() {
		for wait := range pending {
			q.answer(wait())
		}
	})

	send := func(batch []command) { pending <- q.append(ctx, batch) }
	q.setFastPath(l, send)
	for batch := range q.batches(ctx, l) {
		q.fastPath.taken.Wait() // a batch must not overtake a command on the fast path
		send(batch)
	}

	// A goroutine on the fast path may still send to pending, so wait for it before closing the channel.
	q.setFastPath(leader.Info{}, nil)
	q.fastPath.taken.Wait()
	close(pending)
	replies.Wait()
}

// fastPath lets the goroutine that submits a publish append it, if the queue is idle. That saves waking commitLoop.
type fastPath struct {
	taken sync.WaitGroup // held while a submitter appends its command

	// Guarded by Queue.mu.
	leader leader.Info
	send   func([]command) // nil while this node does not append
	alone  bool            // the last batch was the only command in the queue
}

func (q *Queue) setFastPath(l leader.Info, send func([]command)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.fastPath.leader = l
	q.fastPath.send = send
}

// tryFastPathLocked appends the command that was just added, if it is a publish and alone in the queue, and reports
// whether it did. It releases mu meanwhile. The previous command must have been alone, too: otherwise the first command
// of each burst would cost an fsync of its own.
func (q *Queue) tryFastPathLocked(c *command) bool {
	fast := &q.fastPath
	idle := fast.alone && q.bytes == c.size()
	if fast.send == nil || !idle || !state.IsPublish(c.data) || q.options.Leader.Get() != fast.leader {
		return false
	}

	// For a stale command, append may wait for a newer policy. The submitter should not.
	if auth, _ := q.options.CurrentAuth(); c.anyLeader && c.auth.OlderThan(auth) {
		return false
	}

	send := fast.send
	batch := q.takeLocked(false)
	fast.taken.Add(1)
	q.mu.Unlock()

	send(batch)
	fast.taken.Done()

	q.mu.Lock()
	return true
}

// append makes one entry of the commands that pass the checks. wait returns the replies to all commands. If none
// passes, there is no entry.
func (q *Queue) append(ctx context.Context, batch []command) (wait func() []Reply) {
	auth, applied := q.options.CurrentAuth()
	replies := make([]Reply, len(batch))
	accepted := make([][]byte, 0, len(batch))
	for i := range batch {
		c := &batch[i]

		// The whole batch waits while a stale command is authorized again, so that no later command overtakes it
		// (docs/internals/identity.md).
		for c.recheck != nil && c.auth.OlderThan(auth) && ctx.Err() == nil {
			c.renew(ctx)
		}

		// Only commands from Submit, which sets anyLeader, carry the version of the policy and revocations that allowed them.
		if c.anyLeader && c.auth.OlderThan(auth) {
			replies[i] = Reply{Index: applied, Err: RejectedBy(ErrStaleAuth)}
		} else if err := q.options.Check(c.data); err != nil {
			replies[i].Err = RejectedBy(err)
		} else {
			accepted = append(accepted, c.data)
		}
	}

	if len(accepted) == 0 {
		return func() []Reply { return replies }
	}

	appended := q.options.Append(accepted)
	return func() []Reply {
		// There are results only for the accepted commands. They fill the gaps between the rejections, in order.
		results := appended()
		for i := range replies {
			if replies[i].Err == nil {
				replies[i], results = results[0], results[1:]
			}
		}
		return replies
	}
}
