package powercut

import (
	"context"
	"net"
	"sync"
)

// gate makes dialers wait until the broker listens, because refusals would increase a client's back-off.
type gate struct {
	mu      sync.Mutex
	address string        // Guarded by mu. "" = closed.
	opened  chan struct{} // Guarded by mu. Made by the first waiter, closed by open.
}

// anyAddress opens a gate for the address that each dialer asks for.
const anyAddress = "any"

// open lets dialers connect to address; "" closes the gate.
func (g *gate) open(address string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.address = address
	if address != "" && g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
}

// dial waits until the gate is open, and connects to where it leads.
func (g *gate) dial(ctx context.Context, network, asked string) (net.Conn, error) {
	for {
		address, opened := g.look()
		if address == anyAddress {
			address = asked
		}
		if address != "" {
			return new(net.Dialer).DialContext(ctx, network, address)
		}

		select {
		case <-opened:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (g *gate) look() (string, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opened == nil {
		g.opened = make(chan struct{})
	}
	return g.address, g.opened
}
