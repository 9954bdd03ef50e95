package propose

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/internal/state"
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

	pending := make(chan func() []Reply, fullInFlightMax+stepsMax)
	var replies sync.WaitGroup
	replies.Go(func() {
		for wait := range pending {
			q.answer(wait())
		}
	})

	send := func(batch []command) { pending <- q.append(ctx, batch) }
	q.setShortcut(l, send)
	for batch := range q.batches(ctx, l) {
		q.shortcut.taken.Wait()
		send(batch)
	}

	q.setShortcut(leader.Info{}, nil)
	q.shortcut.taken.Wait()
	close(pending)
	replies.Wait()
}

// shortcut lets the goroutine that submits a publish append it, if the queue is idle. That saves waking another.
type shortcut struct {
	taken sync.WaitGroup // until the command is appended; the next batch must not overtake it

	// Guarded by Queue.mu.
	leader leader.Info
	send   func([]command) // nil = this node does not append now
	alone  bool            // the last batch was the only command in the queue
}

func (q *Queue) setShortcut(l leader.Info, send func([]command)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.shortcut.leader = l
	q.shortcut.send = send
}

// shortcutLocked appends the command that was just added, if it may, and releases mu meanwhile. The command before it
// must have been alone, too: otherwise the first of each burst would cost an fsync of its own.
func (q *Queue) shortcutLocked(c *command) bool {
	s := &q.shortcut
	if s.send == nil || !s.alone || q.bytes != c.size() || !state.IsPublish(c.data) ||
		q.options.Leader.Get() != s.leader {
		return false
	}
	if auth, _ := q.options.CurrentAuth(); c.anyLeader && c.auth.OlderThan(auth) { // append may wait then
		return false
	}

	send := s.send
	batch := q.takeLocked(false)
	s.taken.Add(1)
	q.mu.Unlock()

	send(batch)
	s.taken.Done()

	q.mu.Lock()
	return true
}

// append makes one entry of the commands that pass the checks. wait returns the replies to all commands.
func (q *Queue) append(ctx context.Context, batch []command) (wait func() []Reply) {
	auth, applied := q.options.CurrentAuth()
	replies := make([]Reply, len(batch))
	accepted := make([][]byte, 0, len(batch))
	for i := range batch {
		c := &batch[i]
		for c.recheck != nil && c.auth.OlderThan(auth) && ctx.Err() == nil {
			c.renew(ctx)
		}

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
		results := appended()
		for i := range replies {
			if replies[i].Err == nil {
				replies[i], results = results[0], results[1:]
			}
		}
		return replies
	}
}
