package propose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/logrepeat"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// drainTimeout is how long a previous leader has to answer the commands that it has.
const drainTimeout = 500 * time.Millisecond

// ForwardLink is the key of links over which commands are forwarded.
var ForwardLink = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerForward}

// forwardLoop takes commands to the leader while that is another node.
func (q *Queue) forwardLoop(ctx context.Context) {
	o := &q.options
	log := logrepeat.Limit(o.Logger)
	o.Leader.Follow(ctx, peer.NewReconnector(peer.ReconnectorOptions{Dial: o.Links.Dialer(ForwardLink),
		Target: func() peer.Node { return o.Leader.Get().Remote() }, Serve: q.forward,
		Failed: func(to peer.Node, err error) {
			log.Warn("no link to the leader; the node tries again; if this lasts, "+
				"check the network to the leader's peer port", "leader", to.ID, "error", err)
		},
		PauseMin: retryPause, PauseMax: 16 * retryPause}))
}

// forward sends batches over a link for one turn, and returns why that ended. Commands that were sent and not answered
// by then are unknown.
func (q *Queue) forward(ctx context.Context, c *peer.Conn) error {
	l := q.options.Leader.Get()
	if l.Remote().ID != c.Node() {
		return ErrNotLeader
	}

	q.takeTurn()
	defer q.endTurn()

	err := q.exchange(ctx, c, l)
	lost := 0
	for n := q.unanswered(); n > 0; n = q.unanswered() {
		q.answer(Failed(n, UnknownAfter(ErrLinkLost)))
		lost += n
	}

	if lost > 0 {
		q.options.Metrics.unknown.Add(float64(lost))
		q.options.Logger.Warn("some writes have an unknown outcome: the link to the leader was lost after they were sent; "+
			"their clients are told, and the node reconnects", "leader", l.ID, "commands", lost, "error", err)
	}
	return err
}

// exchange sends batches to the leader and reads its answers, until the leader changes, the link fails, an answer is
// overdue, or ctx ends. It returns why the link has ended.
func (q *Queue) exchange(ctx context.Context, c *peer.Conn, l leader.Info) error {
	link := peer.NewLink(c, peer.LinkOptions{FrameBytesMax: protocol.ForwardedFrameBytesMax,
		SendBytesMax: protocol.ForwardFrameBytesMax,
		OnMessage:    func(_ uint64, m protocol.Message) error { return q.onForwarded(l.ID, m) }})

	// The link does not end with ctx; only sending does. Answers that are on their way can then still arrive.
	linkCtx, endLink := context.WithCancelCause(context.Background())
	var work sync.WaitGroup
	defer work.Wait()

	work.Go(func() { endLink(link.Run(linkCtx)) })
	work.Go(func() { endLink(q.awaitSilence(linkCtx, link)) })
	sending, stop := context.WithCancel(linkCtx)
	defer context.AfterFunc(ctx, stop)()

	// batches also ends when the leader returns commands as stale. Once they are authorized again, sending resumes.
	for again := true; again; again = q.renewReturned(sending) {
		for batch := range q.batches(sending, l) {
			m := protocol.Forward{PolicyVer: batch[0].auth.Policy, RevocationVer: batch[0].auth.Revocations,
				Commands: make([][]byte, len(batch))}
			for i := range batch {
				m.Commands[i] = batch[i].data
			}
			q.options.Metrics.sent.Add(float64(len(batch)))
			link.Notify(&m)
		}
	}

	// Give the leader a moment to answer the commands in flight. Otherwise their outcome would be unknown.
	draining, cancel := context.WithTimeout(linkCtx, drainTimeout)
	defer cancel()

	q.drain(draining)
	endLink(ErrNotLeader)
	return context.Cause(linkCtx)
}

// renewReturned authorizes the commands again that the leader has returned as stale, and puts them back at the front of
// the queue. It reports false if sending has stopped for another reason.
func (q *Queue) renewReturned(ctx context.Context) bool {
	stale := func() []command {
		q.mu.Lock()
		defer q.mu.Unlock()
		if slices.ContainsFunc(q.returned, func(c command) bool { return !c.stale }) {
			return nil
		}
		return q.returned
	}
	if len(stale()) == 0 {
		return false
	}

	// All batches in flight have the same AuthVersion, so the leader returns them too. Wait for them, to keep the order.
	q.drain(ctx)
	list := stale()
	if len(list) == 0 || ctx.Err() != nil {
		return false
	}

	for i := range list { // nothing is in flight, so no answer changes the list
		list[i].renew(ctx)
	}

	q.requeue()
	return true
}

// onForwarded answers the next commands. If any part of the message is invalid, it answers none.
func (q *Queue) onForwarded(from string, m protocol.Message) error {
	f, ok := m.(*protocol.Forwarded)
	if !ok {
		return fmt.Errorf("the leader sent %v", m.Kind())
	}
	if n, left := len(f.Answers), q.unanswered(); n == 0 || n > left {
		return fmt.Errorf("the leader sent %d responses to %d commands", n, left)
	}

	replies := make([]Reply, len(f.Answers))
	for i := range f.Answers {
		r, err, decodeErr := DecodeAnswer(from, &f.Answers[i])
		if decodeErr != nil {
			return fmt.Errorf("response %d: %w", i, decodeErr)
		}
		if errors.Is(err, ErrShutdown) && isRejected(err) { // the leader stops: the next one may take the command
			err = RejectedBy(fmt.Errorf("%w: %w", ErrNotLeader, err))
		}
		replies[i] = Reply{r, f.Answers[i].Index, err}
	}

	q.answer(replies)
	return nil
}

// awaitSilence returns an error once the leader has owed an answer for leaderWait, and has reported no progress. The
// link's own timeout is not enough, because a leader that is stuck may still answer pings.
func (q *Queue) awaitSilence(ctx context.Context, link *peer.Link) error {
	for left := leaderWait; left > 0; {
		if !tick.Pause(ctx, left) {
			return nil
		}

		q.mu.Lock()
		left = leaderWait
		if len(q.inFlight) > 0 {
			left -= min(time.Since(q.lastAnswer), time.Since(link.ProgressAt()))
		}
		q.mu.Unlock()
	}
	return fmt.Errorf("the leader has not responded to any command for %v", leaderWait)
}

// drain waits until nothing is in flight, or ctx ends.
func (q *Queue) drain(ctx context.Context) {
	defer context.AfterFunc(ctx, q.wake)()
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.inFlight) > 0 && ctx.Err() == nil {
		q.change.Wait()
	}
}
