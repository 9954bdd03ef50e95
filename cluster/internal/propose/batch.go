package propose

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Sizes of group commit (docs/internals/raft.md, measured).
const (
	batchBytesMax    = 256 << 10 // a full batch; a larger command is a batch of its own
	smallInFlightMax = 4         // batches of any size leave while fewer are in flight
	fullInFlightMax  = 16        // full batches leave while fewer are in flight

	// On a slow network both limits grow by one for each distanceStep of the round trip, so that a command need not wait
	// for the answers to earlier ones. A shorter step would allow more small batches, and each costs all nodes CPU time
	// (docs/internals/raft.md).
	distanceStep = 350 * time.Microsecond
	stepsMax     = 48

	// commandOverhead counts for each command besides its bytes, so that tiny ones are bounded too.
	commandOverhead = batchBytesMax / protocol.ForwardCommandsMax
)

// batches yields the batches for one leader. It ends when the leader changes, when the leader hands a command back, or
// when ctx ends. The caller must hold the turn, and must answer each command.
func (q *Queue) batches(ctx context.Context, to leader.Info) iter.Seq[[]command] {
	return func(yield func([]command) bool) {
		defer context.AfterFunc(ctx, q.wake)()
		for {
			if batch := q.next(ctx, to); batch == nil || !yield(batch) {
				return
			}
		}
	}
}

func (q *Queue) wake() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.change.Broadcast()
}

// next waits until a batch may be sent, and takes it. It returns nil when batches must end. This is the whole rule of
// group commit, which needs no timer: only a few batches may be in flight, and commands gather while they wait.
func (q *Queue) next(ctx context.Context, to leader.Info) []command {
	q.mu.Lock()
	defer q.mu.Unlock()

	for ; ctx.Err() == nil && len(q.returned) == 0 && q.options.Leader.Get() == to; q.change.Wait() {
		// The leader refuses all batches of an old AuthVersion, so one with a newer version must not follow them.
		if n := len(q.inFlight); !to.Self && n > 0 && len(q.waiting) > 0 && q.waiting[0].auth != q.inFlight[n-1][0].auth {
			continue
		}

		var distance time.Duration
		if !to.Self {
			distance = q.fastest
		} else if q.options.Distance != nil {
			distance = q.options.Distance()
		}

		// Batches that the round trip accounts for do not count against the limits.
		counted := len(q.inFlight) - min(int(distance/distanceStep), stepsMax)
		maySendAny := len(q.waiting) > 0 && counted < smallInFlightMax
		maySendFull := q.waitingBytes >= batchBytesMax && counted < fullInFlightMax
		if maySendAny || maySendFull {
			return q.takeLocked(!to.Self)
		}
	}

	return nil
}

// takeLocked takes a batch, which counts as sent from now on. A forwarded batch has one AuthVersion, and ends
// before a command that is only for this node.
func (q *Queue) takeLocked(forwarded bool) []command {
	n, size := 0, 0
	for _, c := range q.waiting {
		size += c.size()
		tooLarge := n > 0 && size > batchBytesMax // the first command is taken, whatever its size
		cannotForward := forwarded && (!c.anyLeader || c.auth != q.waiting[0].auth)
		if tooLarge || cannotForward {
			break
		}
		n++
	}

	if n == 0 {
		return nil // the first command is only for this node; takeTurn rejects it
	}

	batch := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	if len(q.waiting) == 0 {
		q.waiting = nil // lets the array be collected with the batch
	}

	q.waitingBytes -= sizeOf(batch)
	q.fastPath.alone = q.bytes == batch[0].size()
	q.inFlight = append(q.inFlight, batch)
	if len(q.inFlight) == 1 {
		q.lastAnswer = time.Now() // the leader's time to answer starts now (awaitSilence)
	}
	return batch
}

// unanswered is the number of commands that are left of the oldest batch in flight.
func (q *Queue) unanswered() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.inFlight) == 0 {
		return 0
	}
	return len(q.inFlight[0])
}

// answer answers the next commands of the oldest batch in flight. One goroutine at a time calls it.
func (q *Queue) answer(replies []Reply) {
	for _, a := range q.complete(replies) {
		a.done(a.Result, a.Index, a.Err)
	}
}

// completion is a command with its final reply.
type completion struct {
	*command
	*Reply
}

// complete pairs the next commands in flight with their replies, and returns those that are finished. A command that
// may be sent again goes to q.returned instead. The caller runs the callbacks, outside the lock.
func (q *Queue) complete(replies []Reply) []completion {
	list := make([]completion, 0, len(replies))
	q.mu.Lock()
	defer q.mu.Unlock()

	batch := q.inFlight[0]
	q.inFlight[0] = batch[len(replies):]
	if len(batch) == len(replies) {
		q.inFlight = slices.Delete(q.inFlight, 0, 1)
	}

	for i := range replies {
		c := &batch[i]

		// A command is stale if it was authorized under an older policy or revocation list than the leader has.
		c.stale = isRejected(replies[i].Err) && errors.Is(replies[i].Err, ErrStaleAuth)
		retryAtNextLeader := c.anyLeader && notLeader(replies[i].Err)
		retryAfterRecheck := c.stale && c.recheck != nil
		if retryAtNextLeader || retryAfterRecheck {
			q.returned = append(q.returned, *c)
			continue
		}

		// This command may be in the log. Sending earlier ones again would put them after it, so they fail instead.
		for ; c.anyLeader && !c.stale && len(q.returned) > 0; q.returned = q.returned[1:] {
			q.options.Metrics.rejected.Inc()
			list = append(list, completion{&q.returned[0], &Reply{Err: RejectedBy(ErrNotLeader)}})
		}
		list = append(list, completion{c, &replies[i]})
	}

	for _, c := range list {
		q.bytes -= c.size()
	}

	// The fastest answer estimates the round trip. A mean would include the time spent in queues.
	q.lastAnswer = time.Now()
	if took := q.lastAnswer.Sub(batch[len(replies)-1].since); q.fastest == 0 || took < q.fastest {
		q.fastest = max(took, 1) // 0 would mean that there was no answer yet
	}

	q.change.Broadcast()
	return list
}

func sizeOf(commands []command) (bytes int) {
	for i := range commands {
		bytes += commands[i].size()
	}
	return bytes
}
