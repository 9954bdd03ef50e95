package propose

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	leaderWait = 10 * time.Second      // how long a command waits for a leader, and a link for an answer
	retryPause = 50 * time.Millisecond // after a destination has failed
)

// Options of a Queue.
type Options struct {
	Leader *leader.Source
	Links  *peer.Links // nil = single node

	// Check says why a command must not enter the log of this node, or returns nil.
	Check func(cmd []byte) error

	// Append hands commands to raft as one entry. wait returns a reply for each, within limits of its own.
	Append func(cmds [][]byte) (wait func() []Reply)

	// CurrentAuth returns this node's current AuthVersion, and the last entry that it has applied.
	CurrentAuth func() (AuthVersion, uint64)

	// Distance returns the round trip from this node, as leader, to a majority. It is nil on a single node.
	Distance func() time.Duration

	BytesMax int // limit for all unanswered commands, beyond which Submit and Propose wait
	Logger   *slog.Logger
	Metrics  *Metrics
}

// Queue holds the commands of all connections until they are answered. It owns their bytes. Its methods may be called
// from many goroutines.
type Queue struct {
	options Options
	turn    chan struct{} // semaphore of size 1, held by the destination; while it is free nothing is in flight

	mu     sync.Mutex
	change *sync.Cond

	// Guarded by mu.
	waiting      []command
	inFlight     [][]command // batches that have left, without the commands that were answered
	returned     []command   // refused by a node that does not lead, or as stale: they go back to the front
	waitingBytes int
	bytes        int           // size of waiting, inFlight and returned together
	lastAnswer   time.Time     // time of the last answer, or of the first batch after an idle period
	fastest      time.Duration // shortest time from Submit to answer in this turn; 0 before the first
	closed       bool

	fastPath fastPath
}

// NewQueue makes a queue; Run keeps it going.
func NewQueue(o Options) *Queue {
	q := &Queue{options: o, turn: make(chan struct{}, 1)}
	q.change = sync.NewCond(&q.mu)
	return q
}

// Submit queues a command for whichever node leads; auth is what its request was allowed under. Without a leader it is
// rejected after 10 s.
func (q *Queue) Submit(auth AuthVersion, cmd []byte, done Done) {
	q.SubmitRechecked(auth, nil, nil, cmd, done)
}

// SubmitRechecked is Submit for a command that keeps its place if the leader has newer versions and recheck allows it.
// If fence is not nil, the command is rejected instead of forwarded once this node was fenced since that value.
func (q *Queue) SubmitRechecked(auth AuthVersion, recheck Recheck, fence *leader.Fence, cmd []byte, done Done) {
	c := command{data: cmd, done: done, anyLeader: true, auth: auth, recheck: recheck, fence: fence}
	if len(cmd) > protocol.ForwardCommandBytesMax {
		done(apply.Result{}, 0, RejectedBy(fmt.Errorf("%w: it has %d bytes, at most %d can be forwarded", ErrRefused,
			len(cmd), protocol.ForwardCommandBytesMax)))
	} else if err := q.add(c); err != nil {
		done(apply.Result{}, 0, RejectedBy(err))
	}
}

// Propose queues a command that this node has decided on as leader. It is never forwarded.
func (q *Queue) Propose(cmd []byte, done Done) {
	if err := q.add(command{data: cmd, done: done}); err != nil {
		done(apply.Result{}, 0, RejectedBy(err))
	}
}

// add queues a command, and waits while the queue is full. An empty queue takes a command of any size.
func (q *Queue) add(c command) error {
	c.since = time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()

	for ; ; q.change.Wait() {
		switch {
		case q.closed:
			return ErrShutdown
		case q.isOrphan(&c):
			return ErrNotLeader
		case q.bytes == 0 || q.bytes+c.size() <= q.options.BytesMax:
			q.waiting = append(q.waiting, c)
			q.waitingBytes += c.size()
			q.bytes += c.size()
			if !q.tryFastPathLocked(&c) {
				q.change.Broadcast()
			}
			return nil
		}
	}
}

// isOrphan says whether a command is only for this node, which does not lead.
func (q *Queue) isOrphan(c *command) bool {
	if c.fence != nil {
		return q.options.Leader.IsFenced(*c.fence)
	}
	return !c.anyLeader && !q.options.Leader.Get().Self
}

// Run takes commands to the leader until ctx ends. Commands that have not left by then are rejected.
func (q *Queue) Run(ctx context.Context) {
	var destinations sync.WaitGroup
	destinations.Go(func() { q.options.Leader.Lead(ctx, q.commitLoop) })
	if q.options.Links != nil {
		destinations.Go(func() { q.forwardLoop(ctx) })
	}

	q.expireLoop(ctx)
	q.Close()
	destinations.Wait()
	q.RejectWaiting(ErrShutdown)
}

// expireLoop rejects commands that have waited leaderWait for a leader. It takes the turn like a destination, so it
// runs only while there is none, and answers keep their order.
func (q *Queue) expireLoop(ctx context.Context) {
	for {
		_, changed := q.options.Leader.Watch()
		q.takeTurn()
		next := time.Now().Add(leaderWait)
		q.reject(ErrNoLeader, func(c *command) bool {
			end := c.since.Add(leaderWait)
			expired := time.Until(end) <= 0
			if !expired && end.Before(next) {
				next = end
			}
			return expired
		})

		q.endTurn()
		select {
		case <-changed:
		case <-time.After(time.Until(next)):
		case <-ctx.Done():
			return
		}
	}
}

// takeTurn makes the caller the only destination of the queue. It waits until the previous one has answered everything,
// and rejects the commands that this node can no longer append.
func (q *Queue) takeTurn() {
	q.turn <- struct{}{}
	q.mu.Lock()
	q.fastest = 0
	q.mu.Unlock()
	q.reject(ErrNotLeader, q.isOrphan)
}

// endTurn leaves the returned commands to the next destination. Nothing is in flight.
func (q *Queue) endTurn() {
	q.requeue()
	<-q.turn
}

// requeue puts the returned commands in front of those that wait.
func (q *Queue) requeue() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waitingBytes += sizeOf(q.returned)
	q.waiting = append(q.returned, q.waiting...)
	q.returned = nil
}

// reject removes the waiting commands that which selects, and rejects them. Their callbacks run outside the lock.
func (q *Queue) reject(why error, which func(*command) bool) {
	var rejected, kept []command
	q.mu.Lock()
	for i, c := range q.waiting {
		if which(&q.waiting[i]) {
			rejected = append(rejected, c)
		} else {
			kept = append(kept, c)
		}
	}

	q.waiting, q.waitingBytes = kept, sizeOf(kept)
	q.bytes -= sizeOf(rejected)
	q.change.Broadcast()
	q.mu.Unlock()

	for _, c := range rejected {
		if c.anyLeader {
			q.options.Metrics.rejected.Inc()
		}
		c.done(apply.Result{}, 0, RejectedBy(why))
	}
}

// RejectWaiting rejects the commands that have not left.
func (q *Queue) RejectWaiting(why error) { q.reject(why, func(*command) bool { return true }) }

// Withdraw rejects a command unless it has been sent. cmd must be the same slice that was submitted, not a copy.
func (q *Queue) Withdraw(cmd []byte, why error) {
	q.reject(why, func(c *command) bool { return len(cmd) > 0 && len(c.data) > 0 && &c.data[0] == &cmd[0] })
}

// Close rejects new commands from now on.
func (q *Queue) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.change.Broadcast()
}

// Bytes returns the size of the commands that wait for this node's log. On a follower it is 0.
func (q *Queue) Bytes() int {
	if !q.options.Leader.Get().Self {
		return 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.waitingBytes
}
