package propose

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/leader"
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
	pending := make(chan func() []Reply, fullInFlightMax)
	var replies sync.WaitGroup
	replies.Go(func() {
		for wait := range pending {
			q.answer(wait())
		}
	})
	for batch := range q.batches(ctx, l) {
		pending <- q.append(batch)
	}
	close(pending)
	replies.Wait()
}

// append makes one entry of the commands that pass the checks. wait returns the replies to all commands.
func (q *Queue) append(batch []command) (wait func() []Reply) {
	auth, applied := q.options.CurrentAuth()
	replies, accepted := make([]Reply, len(batch)), make([][]byte, 0, len(batch))
	for i, c := range batch {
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
