package main

import (
	"bytes"
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/bench"
)

// pipeline publishes for a client that sends several records and waits for them together. Records that arrive meanwhile
// form the next batch, so no record waits for a batch to fill.
type pipeline struct {
	send func(context.Context, [][]byte) error

	sending sync.WaitGroup
	mu      sync.Mutex
	queue   []*pipelineBatch // Guarded by mu. The first one is being sent.
}

// pipelineBatch holds up to half of the records in flight, so that the next one fills meanwhile.
type pipelineBatch struct {
	bodies [][]byte
	taken  bool // nothing can be added
	done   chan struct{}
	err    error // valid once done is closed
}

func (p *pipeline) Publish(ctx context.Context, _ string, _ uint32, body []byte) bench.Future {
	p.mu.Lock()
	defer p.mu.Unlock()

	n := len(p.queue)
	if n == 0 {
		p.sending.Go(func() { p.sendLoop(ctx) })
	}
	if n == 0 || p.queue[n-1].taken || len(p.queue[n-1].bodies) == inFlight/2 {
		p.queue = append(p.queue, &pipelineBatch{done: make(chan struct{})})
	}

	b := p.queue[len(p.queue)-1]
	b.bodies = append(b.bodies, bytes.Clone(body))
	return b
}

// sendLoop sends batches until the queue is empty.
func (p *pipeline) sendLoop(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.queue) > 0 {
		b := p.queue[0]
		b.taken = true

		// The batch stays in the queue while it is sent, so that Publish starts no second loop.
		p.mu.Unlock()
		b.err = p.send(ctx, b.bodies)
		close(b.done)
		p.mu.Lock()

		p.queue = p.queue[1:]
	}
}

func (b *pipelineBatch) Wait(ctx context.Context) error {
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
