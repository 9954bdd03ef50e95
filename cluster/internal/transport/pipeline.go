package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
)

const (
	// farMin is the round trip ("distance") from which requests to a follower are pipelined. Below it, one request at a
	// time costs less, because the entries that gather meanwhile share an fsync.
	farMin = 500 * time.Microsecond

	// depthMax limits the requests in flight to one follower. Sending also pauses once their entries reach partBytes.
	depthMax = 32

	drainTimeout = 500 * time.Millisecond // for the answers that are on their way when raft closes a pipeline
)

var (
	errRefused = errors.New("the node has refused earlier entries")
	errNear    = errors.New(raftlog.NearAgain)
)

// pipeline sends requests to a far follower without waiting for the answers. It uses raft's own pipeline for the wire,
// and differs from it in these ways (docs/internals/raft.md):
//
//   - Each request passes the same checks and notes as one that is sent alone (Transport.begin).
//   - It ends at the first failure or refusal, and then releases the sender. raft stops taking answers there, and its
//     own pipeline would block the sender for ever (hashicorp/raft#612).
//   - The follower syncs each request by itself. So no more are in flight than it serves in one round trip, and the
//     entries that wait for their turn leave together.
//   - It sends all entries that wait. raft would send one request, and the rest after the next write or CommitTimeout.
//
// raft calls AppendEntries and Close from one goroutine.
type pipeline struct {
	t       *Transport
	id      raft.ServerID
	to      raft.ServerAddress
	wire    raft.AppendPipeline
	answers chan raft.AppendFuture
	closed  chan struct{} // raft takes no more answers
	stop    context.CancelFunc
	work    sync.WaitGroup

	mu          sync.Mutex
	change      *sync.Cond
	inFlight    []pendingRequest // Guarded by mu. In order.
	bytes       int              // Guarded by mu. The size of the entries in inFlight.
	undelivered int              // Guarded by mu. Requests whose response Raft has not taken yet.
	serviceTime time.Duration    // Guarded by mu. Moving average of the follower's time for one request.
	answered    time.Time        // Guarded by mu. When the last answer came.
	err         error            // Guarded by mu. Why the pipeline has ended.
}

// pendingRequest is a request without an answer.
type pendingRequest struct {
	end   func(*raft.AppendEntriesResponse, error)
	bytes int
}

// AppendEntriesPipeline opens a pipeline if the node is far. raft asks again after each request that has succeeded.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	if t.progress.distanceTo(id) < farMin {
		return nil, raft.ErrPipelineReplicationNotSupported
	}

	wire, err := t.NetworkTransport.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	return t.newPipeline(id, to, wire), nil
}

func (t *Transport) newPipeline(id raft.ServerID, to raft.ServerAddress, wire raft.AppendPipeline) *pipeline {
	p := &pipeline{t: t, id: id, to: to, wire: wire, answers: make(chan raft.AppendFuture), closed: make(chan struct{}),
		serviceTime: farMin}
	p.change = sync.NewCond(&p.mu)
	ctx, stop := context.WithCancel(t.ctx)
	p.stop = stop
	p.work.Go(func() { p.fail(p.receiveLoop(ctx)) })
	return p
}

// AppendEntries sends a request, and returns when the next one may follow. Answers come through Consumer, one for each
// part. If the request is full, the following entries of the log are sent as well. The request is changed to hold the
// last of them, because raft reads from it where to continue.
func (p *pipeline) AppendEntries(request *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (
	raft.AppendFuture, error) {
	distance := p.t.progress.distanceTo(p.id)

	// Leave the pipeline only at half of farMin, so that a follower near the limit does not switch back and forth.
	if distance < farMin/2 && len(request.Entries) == 0 {
		p.awaitDelivery()
		return nil, errNear
	}

	// Raft ignores the future, and waits for no response.
	if _, ok := p.t.repeatsPoll(p.id, p.to, request); ok {
		return nil, nil
	}

	node := p.t.options.Node
	size := cap(request.Entries) // raft's own limit, which a filled request exceeds
	for {
		p.t.fill(request)
		last, err := p.send(request, distance)
		if err != nil {
			p.fail(err)
			return nil, err
		}
		if node == nil || !node.Advance(request, size) {
			return last, nil
		}
	}
}

// send sends a request in parts, and waits for room after each. It returns the future of the last part.
func (p *pipeline) send(request *raft.AppendEntriesRequest, distance time.Duration) (last raft.AppendFuture,
	err error) {
	for part, bytes := range parts(request) {
		// Register the part before it is sent, because its answer may come at once.
		p.mu.Lock()
		p.inFlight = append(p.inFlight, pendingRequest{p.t.begin(p.id, p.to, part), bytes})
		p.bytes += bytes
		p.undelivered++
		err = p.err
		p.mu.Unlock()

		if err == nil {
			err = p.t.checkOutgoing(p.id, part)
		}
		if err == nil {
			last, err = p.wire.AppendEntries(part, new(raft.AppendEntriesResponse))
		}
		if err == nil {
			err = p.awaitRoom(distance)
		}
		if err != nil {
			return nil, err
		}
	}
	return last, nil
}

// awaitRoom waits until another request may be sent. The limit is what the follower serves in one round trip, plus two.
// More requests would only queue there, and each would cost an fsync.
func (p *pipeline) awaitRoom(distance time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.err == nil && (len(p.inFlight) >= min(2+int(distance/max(p.serviceTime, 1)), depthMax) || p.bytes >= partBytes) {
		p.change.Wait()
	}
	return p.err
}

// awaitDelivery waits until Raft has taken all responses, or the pipeline has failed. Raft takes none once
// AppendEntries has returned an error, and would send their entries again.
func (p *pipeline) awaitDelivery() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.err == nil && p.undelivered > 0 {
		p.change.Wait()
	}
}

func (p *pipeline) onDelivery() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.undelivered--
	p.change.Signal()
}

// receiveLoop passes answers to raft, and returns why it has stopped. A failure is not passed: raft would count it as
// contact with the follower.
func (p *pipeline) receiveLoop(ctx context.Context) error {
	for {
		var f raft.AppendFuture
		select {
		case f = <-p.wire.Consumer():
		case <-ctx.Done():
			return raft.ErrTransportShutdown
		}

		if err := f.Error(); err != nil {
			return err
		}
		if err := p.t.checkAnswer(p.id, f.Request(), f.Response()); err != nil {
			return err
		}

		p.onAnswer(f)
		select {
		case p.answers <- f:
		case <-p.closed:
		}
		p.onDelivery()

		// raft must see a refusal, so it was passed on above. It takes no answers after that.
		if !f.Response().Success || f.Response().Term != f.Request().Term {
			return errRefused
		}
	}
}

// onAnswer notes the answer to the oldest request.
func (p *pipeline) onAnswer(f raft.AppendFuture) {
	now := time.Now()
	distance := p.t.progress.distanceTo(p.id)

	p.mu.Lock()
	defer p.mu.Unlock()

	p.inFlight[0].end(f.Response(), nil)
	p.bytes -= p.inFlight[0].bytes
	p.inFlight = slices.Delete(p.inFlight, 0, 1) // unlike reslicing, this releases the entries
	if len(f.Request().Entries) > 0 {
		// The request may have queued behind the previous one. Then the gap between their answers is the better measure.
		took := min(now.Sub(f.Start())-distance, now.Sub(p.answered))
		p.serviceTime += (took - p.serviceTime) / 8 // a new sample weighs an eighth
	}

	p.answered = now
	p.change.Signal()
}

// fail ends the pipeline. Closing the link also releases a sender that is writing.
func (p *pipeline) fail(err error) {
	p.mu.Lock()
	p.err = cmp.Or(p.err, err)
	p.change.Signal()
	p.mu.Unlock()
	p.stop()
	p.wire.Close()
}

// Consumer returns the answers, in order.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close ends the link once nothing is in flight, so that a planned change of leader or members looks like no failure.
func (p *pipeline) Close() error {
	close(p.closed)
	defer time.AfterFunc(drainTimeout, func() { p.fail(raft.ErrPipelineShutdown) }).Stop()

	p.mu.Lock()
	for p.err == nil && len(p.inFlight) > 0 {
		p.change.Wait()
	}
	p.mu.Unlock()

	p.fail(raft.ErrPipelineShutdown)
	p.work.Wait()
	for _, f := range p.inFlight {
		f.end(nil, raft.ErrPipelineShutdown)
	}
	return nil
}
