package kafka

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
)

// drainTimeout is how long a node that stops waits for the outcomes of Produce requests, and for clients to read them.
const drainTimeout = 2 * time.Second

// pendingProduces counts the Produce requests of a connection that have started, and have no response yet.
type pendingProduces struct {
	mu       sync.Mutex
	draining bool // Guarded by mu.
	count    sync.WaitGroup
}

// add counts a request, unless the connection is draining.
func (p *pendingProduces) add() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.draining {
		return false
	}
	p.count.Add(1)
	return true
}

func (p *pendingProduces) done() { p.count.Done() }

// drain lets no further request start, and waits for the others.
func (p *pendingProduces) drain() {
	p.mu.Lock()
	p.draining = true
	p.mu.Unlock()

	p.count.Wait()
}

// shutdown ends the connection once its Produce requests have their responses. Clients repeat a batch that has none,
// and without idempotence it would be stored twice.
func (c *conn) shutdown() {
	end := func() { c.Session.End(apierror.ErrShutdown) }
	timeout := time.AfterFunc(drainTimeout, end)
	defer timeout.Stop()

	c.produces.drain()
	end()
}
