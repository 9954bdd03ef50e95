package kafka

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
)

const (
	// drainTimeout is how long a node that stops waits for the outcomes of Produce requests, and for clients to read them.
	drainTimeout = 2 * time.Second

	// unreadTime is how long after its last Produce request a client may still have responses to read.
	unreadTime = 250 * time.Millisecond
)

// pendingProduces counts the Produce requests of a connection that have started, and have no response yet.
type pendingProduces struct {
	mu       sync.Mutex
	draining bool      // Guarded by mu.
	last     time.Time // Guarded by mu. When the last one started.
	count    sync.WaitGroup
}

// add counts a request, unless the connection is draining.
func (p *pendingProduces) add() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.draining {
		return false
	}
	p.last = time.Now()
	p.count.Add(1)
	return true
}

func (p *pendingProduces) done() { p.count.Done() }

// drain lets no further request start, and waits for the others. It reports whether the client was producing.
func (p *pendingProduces) drain() (busy bool) {
	p.mu.Lock()
	p.draining = true
	busy = time.Since(p.last) < unreadTime
	p.mu.Unlock()

	p.count.Wait()
	return busy
}

// shutdown ends the connection once its Produce requests have their responses. Clients repeat a batch that has none,
// and without idempotence it would be stored twice.
func (c *conn) shutdown() {
	end := func() { c.Session.End(apierror.ErrShutdown) }
	timeout := time.AfterFunc(drainTimeout, end)
	defer timeout.Stop()

	// Closing a socket that still receives resets it, and the client then drops the responses that it has not read.
	if busy := c.produces.drain(); busy {
		_ = c.tls.CloseWrite() // If it fails, the connection is ending anyway.
		<-c.Session.Context().Done()
	}
	end()
}
